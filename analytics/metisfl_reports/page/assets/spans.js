// Rows of the timeline: {name, segments}, each segment {activity, from, to, low, high}. `low` and `high` are the part of
// the row's height that it takes.

import { ACTIVITIES, kindOf } from "./activities.js";
import { duration, listed, seconds } from "./format.js";
import { byName } from "./state.js";

const MIN_SHARE = 1 / 1000;
const STEPS = 120;
const MIN_WAIT_SECONDS = 0.1;
const MAX_SLOW_NAMES = 5;

/** What each learner did from one time to another. */
export function learnerRows(state, from, to) {
  return state.members.sort(byName).map(({ id }) => ({ name: state.nameOf(id), segments: segmentsOf(state.spans.get(id) ?? [], from, to) }));
}

function segmentsOf(spans, from, to) {
  const segments = [];
  spans.forEach(({ activity, from: begin }, index) => {
    const start = Math.max(from, begin), end = Math.min(to, spans[index + 1]?.from ?? to), last = segments.at(-1);
    if (end <= start || activity === "Left") return;
    // What is too short to be seen is added to what came before it, but not across a gap.
    if (end - start < (to - from) * MIN_SHARE && last?.to === start) last.to = end;
    else segments.push({ activity: kindOf(activity), from: start, to: end, low: 0, high: 1 });
  });
  return segments;
}

/** Which share of each group's learners did what, in steps of equal length. */
export function groupRows(state, from, to) {
  const step = (to - from) / STEPS || 1, groups = new Map();
  const stepAt = (time) => Math.min(STEPS, Math.max(0, Math.round((time - from) / step)));
  for (const { id, group } of state.members) {
    if (!groups.has(group)) groups.set(group, Array.from({ length: STEPS }, () => new Map()));
    const counts = groups.get(group);
    for (const segment of segmentsOf(state.spans.get(id) ?? [], from, to)) {
      for (let index = stepAt(segment.from); index < stepAt(segment.to); index++) {
        counts[index].set(segment.activity, (counts[index].get(segment.activity) ?? 0) + 1);
      }
    }
  }
  return [...groups].sort(([a], [b]) => (a < b ? -1 : 1)).map(([name, counts]) => ({
    name,
    segments: counts.flatMap((found, index) => stacked(found, from + index * step, from + (index + 1) * step)),
  }));
}

function stacked(counts, from, to) {
  const total = [...counts.values()].reduce((sum, count) => sum + count, 0);
  let low = 0;
  return Object.keys(ACTIVITIES).filter((activity) => counts.has(activity)).map((activity) => {
    const segment = { activity, from, to, low, high: low + counts.get(activity) / total };
    low = segment.high;
    return segment;
  });
}

/** For each learner that has trained in the last round, the seconds from the round's start until its update had arrived. */
export function updateTimes({ rounds, spans, unit }) {
  const round = rounds.at(-1), times = new Map();
  if (!round || unit === "version") return times;
  const from = seconds(round.startedAt), to = seconds(round.endedAt);
  for (const [id, entries] of spans) {
    entries.forEach(({ activity, from: begin }, index) => {
      // The news of the last upload can arrive after the round's end, so the training before it counts too.
      const isUpdate = activity === "Training" || (activity === "Uploading" && entries[index - 1]?.activity !== "Merging");
      if (isUpdate && begin >= from && begin < to) times.set(id, Math.min(entries[index + 1]?.from ?? to, to) - from);
    });
  }
  return times;
}

/** Whom the last round waited for, if up to half of the updates came clearly later than the others; else an empty text. */
export function describeSlowest(state) {
  const arrivals = [...updateTimes(state)].map(([id, time]) => ({ id, time })).sort((a, b) => b.time - a.time);
  if (arrivals.length < 2) return "";
  const round = state.rounds.at(-1), clearGap = Math.max(MIN_WAIT_SECONDS, 0.1 * (seconds(round.endedAt) - seconds(round.startedAt)));
  const slow = arrivals.findLastIndex(({ time }, index) => index > 0 && index <= arrivals.length / 2 && arrivals[index - 1].time - time > clearGap);
  if (slow < 0) return "";
  const wait = duration(arrivals[0].time - arrivals[slow].time), names = arrivals.slice(0, slow).map(({ id }) => state.nameOf(id));
  return `Round ${round.number} waited ${slow > 1 ? "up to " : ""}${wait} longer for ${listed(names, MAX_SLOW_NAMES)} than for the others.`;
}
