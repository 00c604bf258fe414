// Metrics that lack held-out examples. A version that an absent site has not evaluated can seem much better than it is.

const MAX_NAMED_RANGES = 4;

/** Compares the learners' metrics with the held-out examples of all learners that have contributed. */
export class Coverage {
  constructor({ learners }) {
    const contributors = [...learners.values()].filter(({ contributions }) => contributions);
    this.heldOut = contributors.reduce((sum, { testExamples }) => sum + testExamples, 0);
  }

  isIncomplete({ examples }) {
    return examples > 0 && examples < this.heldOut;
  }

  /** A remark to append to the description of a metric. It is empty if the metric is complete. */
  remark(metric) {
    return this.isIncomplete(metric) ? `, on ${metric.examples} of ${this.heldOut} held-out examples` : "";
  }

  /** A sentence that names the versions of the incomplete metrics. It is empty if there are none. */
  caption(metrics) {
    const incomplete = metrics.filter((metric) => this.isIncomplete(metric));
    const versions = [...new Set(incomplete.map(({ version }) => version))].sort((a, b) => a - b);
    const predicate = `evaluated on only some of the ${this.heldOut} held-out examples.`;
    if (!versions.length) return "";
    if (versions.length === 1) return `Version ${versions[0]} was ${predicate}`;
    const ranges = rangesOf(versions);
    if (ranges.length <= MAX_NAMED_RANGES) return `Versions ${ranges.join(", ")} were ${predicate}`;
    return `${versions.length} of the versions from ${versions[0]} to ${versions.at(-1)} were ${predicate}`;
  }

  /** A table's column of held-out examples, in a list. The list is empty if the metrics of all rows are complete. */
  columns(rows) {
    const cell = ({ metrics = [] }) => {
      const counts = metrics.map(({ examples }) => examples).filter((examples) => examples > 0);
      if (!counts.length) return "";
      const fewest = Math.min(...counts);
      return fewest < this.heldOut ? `${fewest} of ${this.heldOut}` : fewest;
    };
    const isNeeded = rows.some(({ metrics = [] }) => metrics.some((metric) => this.isIncomplete(metric)));
    return isNeeded ? [{ title: "held-out examples", number: true, cell }] : [];
  }
}

/** Joins consecutive numbers of a sorted list: [3, 4, 5, 8] gives ["3–5", "8"]. */
function rangesOf(numbers) {
  const firsts = numbers.filter((each, index) => numbers[index - 1] !== each - 1);
  const lasts = numbers.filter((each, index) => numbers[index + 1] !== each + 1);
  return firsts.map((first, index) => (first === lasts[index] ? `${first}` : `${first}–${lasts[index]}`));
}
