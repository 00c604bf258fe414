// What learners can be doing, and how it is called.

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

/** With the progress, as far as it is known: `training 40 %`. */
export function activityText(learner) {
  const name = stateName(learner), { progress } = learner;
  return progress > 0 && progress < 1 ? `${name} ${Math.floor(100 * progress)} %` : name;
}
