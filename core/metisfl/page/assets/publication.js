// The page of the results for publication.

import { AnalysesSection } from "./analyses.js";
import { element, find } from "./elements.js";
import { knownText } from "./estimates.js";
import { number } from "./format.js";
import { StatisticsSection } from "./statistics.js";

const publication = JSON.parse(find("#data").textContent);
const similar = publication.similarRows.map((text) => element("li", {}, element("strong", {}, text)));
find("#review ul").append(...similar, ...publication.notes.map((note) => element("li", {}, note)));
new AnalysesSection().update(publication);
new StatisticsSection().update({ statistics: publication.statistics, meanText: publication.statistics?.minCount > 1 ? knownText : number });
