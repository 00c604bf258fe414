// What learners can be doing, and how it is called.

import { duration } from "./format.js";

/** In the order in which they are stacked and explained. */
export const ACTIVITIES = {
  Idle: "waiting",
  Initialising: "making the initial model",
  Downloading: "downloading",
  Evaluating: "evaluating",
  Training: "training",
  Uploading: "uploading",
  Merging: "merging",
  Problem: "lost or not responding",
};

/** The entry of ACTIVITIES that an activity of a learner's document belongs to. */
export const kindOf = (activity) => (["Lost", "Unresponsive"].includes(activity) ? "Problem" : activity);

export const activityName = (activity) => ACTIVITIES[activity] ?? activity.toLowerCase();

/** What a learner does, or why it does nothing. */
export const stateName = ({ state, activity }) => (state && state !== "Working" ? state.toLowerCase() : activityName(activity));

/** With the progress, as far as it is known: `training 40 %, about 2 h left`. */
export function activityText(learner) {
  const { progress, work } = learner;
  const name = work ? activityName(work.activity) : stateName(learner);
  const text = progress > 0 && progress < 1 ? `${name} ${Math.floor(100 * progress)} %` : name;
  return work ? `${text}, ${workTiming(work)}` : text;
}

/** How long the work still needs or, if that is unknown, how long it has taken. */
function workTiming({ stalled, seconds, silentSeconds, secondsLeft }) {
  const inMinutes = (exact) => duration(60 * Math.max(1, Math.round(exact / 60)));
  if (stalled) return `no progress for ${inMinutes(silentSeconds)}`;
  return secondsLeft === undefined ? `${inMinutes(seconds)} so far` : `about ${inMinutes(secondsLeft)} left`;
}
