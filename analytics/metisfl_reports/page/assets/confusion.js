// Confusion matrices over the held-out examples of all sites.

import { element, find, show } from "./elements.js";
import { Table } from "./table.js";

const REMEDY = "If the rows need no protection, run with --set table.minCount=1.";

const whyHidden = (limit) =>
  `The matrix is not shown. One of its counts is below ${limit}, so it could point to single persons, and the other counts ` +
  `would reveal it. This is usual if a model makes few mistakes. ${REMEDY}`;

export class ConfusionSection {
  static fields = ["federation", "statistics"];

  update({ measured, statistics }) {
    const matrices = [...measured.confusionMatrices ?? [], ...measured.partialConfusionMatrices ?? []];
    const limit = statistics ? `${statistics.minCount} (table.minCount)` : "table.minCount";
    const shown = JSON.stringify([matrices, limit]);
    if (shown === this.shown) return;
    this.shown = shown;
    show(find("#confusion"), matrices.length > 0);
    find("#confusion div").replaceChildren(...matrices.flatMap(({ version, source, counts, classes, error }) => {
      const subject = `Version ${version} on the held-out examples of the ${source.toLowerCase()}.`;
      if (counts.flat().every((count) => count === null)) return [element("p", { class: "soft" }, `${subject} ${whyHidden(limit)}`)];
      const noise = error ? ` With noise: each count is ± ${Math.round(error)}.` : "";
      const hidden = counts.flat().includes(null) ? ` A dash hides a count below ${limit}, or one that would reveal it. ${REMEDY}` : "";
      const caption = `${subject}${noise}${hidden}`, table = new Table(caption);
      table.update([
        { title: "class", cell: (actual) => classes?.[actual] ?? actual },
        ...counts.map((_, predicted) => ({
          title: `predicted ${classes?.[predicted] ?? predicted}`,
          number: true,
          cell: (actual) => ({ text: counts[actual][predicted] ?? "–", kind: actual === predicted ? "correct" : "" }),
        })),
      ], [...counts.keys()], (actual) => actual);
      return [element("p", { class: "soft" }, caption), table.node];
    }));
  }
}
