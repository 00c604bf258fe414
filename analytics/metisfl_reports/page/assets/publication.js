// The page of the results for publication.

import { AnalysesSection } from "./analyses.js";
import { element, find } from "./elements.js";
import { number } from "./format.js";
import { StatisticsSection } from "./statistics.js";

/** A value that was rounded before, with the digits that it has. */
const knownText = (value) => String(Number(value.toPrecision(12)));

const publication = JSON.parse(find("#data").textContent);
const similar = publication.similarRows.map((text) => element("li", {}, element("strong", {}, text)));
find("#review ul").append(...similar, ...publication.notes.map((note) => element("li", {}, note)));
new AnalysesSection().update(publication);
new StatisticsSection().update({ statistics: publication.statistics, meanText: publication.statistics?.minCount > 1 ? knownText : number });
