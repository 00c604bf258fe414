// Confusion matrices over the held-out examples of all sites.

import { element, find, show } from "./elements.js";
import { Table } from "./table.js";

export class ConfusionSection {
  static fields = ["federation"];

  update({ measured }) {
    const matrices = [...measured.confusionMatrices ?? [], ...measured.partialConfusionMatrices ?? []];
    const shown = JSON.stringify(matrices);
    if (shown === this.shown) return;
    this.shown = shown;
    show(find("#confusion"), matrices.length > 0);
    find("#confusion div").replaceChildren(...matrices.flatMap(({ version, source, counts, classes, error }) => {
      const noise = error ? ` With noise: each count is ± ${Math.round(error)}.` : "";
      const hidden = counts.flat().includes(null) ? " A dash hides a count below minCount, or one that would reveal it." : "";
      const caption = `Version ${version} on the held-out examples of the ${source.toLowerCase()}.${noise}${hidden}`, table = new Table(caption);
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
