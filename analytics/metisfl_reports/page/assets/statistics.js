// The statistics of spec.table: a card for each column.

import { element, find, folded, setText, show, svgElement } from "./elements.js";
import { excludedTexts } from "./flow.js";
import { number, plural } from "./format.js";

const HISTOGRAM_HEIGHT = 90;
const MAX_CATEGORIES = 8;
const MAX_MERGED_VALUES = 3;

export class StatisticsSection {
  static fields = ["statistics"];

  /** `meanText` prints a mean. A publication has rounded its means, which must not be rounded again. */
  update({ statistics, meanText = number }) {
    show(find("#statistics"), Boolean(statistics));
    if (!statistics) return;
    const { rows, learners, minCount, columns, countError, unit, epsilon, delta } = statistics;
    const counts = countError ? `With noise: each count below is ± ${Math.round(countError)}.` : `Counts below ${minCount} are merged with others.`;
    const notes = [counts, ...excludedTexts(statistics)];
    if (epsilon) notes.push(`The noise gives differential privacy, with ε ${epsilon} and δ ${delta} for the whole study, in one site's records.`);
    if (columns.some(({ quantiles = {} }) => Object.keys(quantiles).length)) {
      notes.push("Medians and quartiles are read from a histogram, so their last digit can differ.");
    }
    setText(find("#statistics > p"),
      `${plural(rows, unit === "Person" ? "person" : "training row")} of ${plural(learners, "learner")}. ${notes.join(" ")}`);
    find("#statistics .cards").replaceChildren(...columns.map((column) => columnCard(column, statistics, meanText)));
  }
}

function columnCard(column, statistics, meanText) {
  const { name, histogram = [], categories = [] } = column;
  const drawing = categories.length ? categoryBars(categories) : histogram.length > 2 ? histogramBars(name, histogram) : undefined;
  return element("figure", { class: "card series-1" },
    element("h3", {}, name), drawing, element("figcaption", {}, describeColumn(column, statistics, meanText)));
}

function describeColumn({ learners, missing, mean, meanError, deviation, tooFewRows, rounded, quantiles = {} }, { minCount, countError, learners: all }, meanText) {
  if (!learners) return "Too few learners have enough values.";
  return [
    meanError && `mean ${meanText(mean)}, with an error of ${number(meanError, 2)}`,
    meanError && (tooFewRows ? "too few rows for a deviation" : `deviation about ${number(deviation, 3)}`),
    !meanError && mean !== undefined && `mean ${meanText(mean)} ± ${number(deviation, 3)}${rounded ? " (rounded)" : ""}`,
    quantiles[50] !== undefined && `median ${number(quantiles[50], 3)}`,
    quantiles[25] !== undefined && quantiles[75] !== undefined && `quartiles ${number(quantiles[25], 3)} and ${number(quantiles[75], 3)}`,
    describeMissing(missing, minCount, countError),
    learners < all && `only ${learners} of the learners`,
  ].filter(Boolean).join(" · ");
}

function describeMissing(missing, minCount, countError) {
  if (countError) return missing ? `about ${missing} missing` : "the noise hides whether values are missing";
  return missing === undefined ? `fewer than ${minCount} missing` : `${missing || "none"} missing`;
}

/** The area of a bar is its count. The open bars at the ends are drawn with the mean width of the others. */
function histogramBars(name, bins) {
  const first = bins[0].upper, last = bins.at(-1).lower, usual = (last - first) / (bins.length - 2);
  const percent = (value) => (100 * (value - first + usual)) / (last - first + 2 * usual);
  const bars = bins.map((bin) => ({ ...bin, from: bin.lower ?? first - usual, to: bin.upper ?? last + usual }));
  const density = ({ count, from, to }) => count / (to - from), highest = Math.max(...bars.map(density));
  const label = (value, anchor) =>
    svgElement("text", { x: `${percent(value)}%`, y: HISTOGRAM_HEIGHT + 16, "text-anchor": anchor }, number(value, 3));
  return svgElement("svg", { height: HISTOGRAM_HEIGHT + 20, role: "img", "aria-label": `Histogram of ${name}` },
    ...bars.map((bar) => {
      const height = (HISTOGRAM_HEIGHT * density(bar)) / highest;
      return svgElement("rect", {
        class: bar.lower === undefined || bar.upper === undefined ? "bar open" : "bar",
        x: `${percent(bar.from)}%`, width: `${percent(bar.to) - percent(bar.from)}%`, y: HISTOGRAM_HEIGHT - height, height,
      }, svgElement("title", {}, describeBin(bar)));
    }),
    label(first, "middle"), label(last, "middle"));
}

function describeBin({ lower, upper, count, includesMissing }) {
  const range = lower === undefined ? `below ${number(upper)}` : upper === undefined ? `${number(lower)} or more` : `${number(lower)} to ${number(upper)}`;
  return `${range}${includesMissing ? ", or missing" : ""}: ${count}`;
}

/** Of a long list, the largest categories are shown, and the others are folded. Both keep the declared order. */
function categoryBars(categories) {
  const bySize = [...categories].sort((a, b) => b.count - a.count), max = bySize[0].count;
  const bars = (list) => element("div", { class: "categories" }, ...list.flatMap((category) => [
    categoryName(category),
    element("progress", { max, value: category.count, "aria-hidden": "true" }),
    element("span", { class: "number" }, String(category.count)),
  ]));
  if (categories.length <= MAX_CATEGORIES + 2) return bars(categories);
  const largest = new Set(bySize.slice(0, MAX_CATEGORIES)), others = categories.filter((category) => !largest.has(category));
  return element("div", {}, bars(categories.filter((category) => largest.has(category))), folded(`${others.length} more`, bars(others)));
}

function categoryName({ values, includesMissing }) {
  const missing = includesMissing ? ["missing"] : [], name = [...values, ...missing].join(" or ");
  if (values.length <= MAX_MERGED_VALUES) return element("span", {}, name);
  return folded([`${values.length} values`, ...missing].join(" or "), name);
}
