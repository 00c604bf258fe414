// Estimates as papers print them. `metisfl_driver.display.estimates` prints the same in a terminal.

import { number } from "./format.js";

const MAX_DECIMALS = 8;

const needsExponent = (value) => Math.abs(value) >= 1e6 || (value !== 0 && Math.abs(value) < 1e-4);

/** A published number was rounded to at least `least` significant digits. Rounding it again, or adding further zeros,
 * would make its digits wrong. */
function ownDigits(value, least) {
  if (value === 0) return "0";
  const digits = Math.max(least, value.toExponential().replace(/e.*|\D/g, "").length);
  if (needsExponent(value)) return value.toExponential(digits - 1);
  return Math.abs(value) >= 1000 ? String(value) : value.toPrecision(digits);
}

/** For the team: two decimals, or two significant digits for small values. */
export function estimateText(result, value) {
  if (value === undefined) return "–";
  if (result.forPublication) return ownDigits(value, 3);
  if (needsExponent(value)) return value.toExponential(1);
  const magnitude = Math.abs(value);
  return magnitude > 0 && magnitude < 0.1 ? value.toPrecision(2) : value.toFixed(magnitude < 1000 ? 2 : 0);
}

export const coefficientText = (result, value) => (result.forPublication ? ownDigits(value, 3) : number(value));

const withLimits = (text, value, lower, upper) =>
  (lower === undefined && upper === undefined ? text(value) : `${text(value)} (${text(lower)} to ${text(upper)})`);

const decimalsOf = (value) => (needsExponent(value) ? 0 : ownDigits(value, 3).split(".")[1]?.length ?? 0);

/** The limits of a narrow interval have more than three digits, and all three numbers then have their decimals. A float
 * has lost its last zeros, which are restored: 1.030 (1.017 to 1.042). */
function publishedInterval(value, lower, upper) {
  const longLimits = [lower, upper].filter((limit) => Number(limit.toPrecision(3)) !== limit);
  const places = Math.max(0, ...longLimits.map(decimalsOf));
  const text = (each) => (needsExponent(each) || decimalsOf(each) >= places ? ownDigits(each, 3) : each.toFixed(places));
  return withLimits(text, value, lower, upper);
}

/** `1.52 (1.10 to 2.09)`. */
export function intervalText(result, value, lower, upper) {
  if (result.forPublication && ![value, lower, upper].includes(undefined)) return publishedInterval(value, lower, upper);
  // The ratio for a small unit would be 1.00 (1.00 to 1.00).
  const width = upper - lower;
  if (!result.forPublication && Math.abs(value) >= 0.1 && width > 0 && width < 0.02) {
    const places = Math.min(Math.ceil(-Math.log10(width / 2)), MAX_DECIMALS);
    return withLimits((each) => each.toFixed(places), value, lower, upper);
  }
  return withLimits((each) => estimateText(result, each), value, lower, upper);
}

/** An estimate of survival with its interval, or the range that contains it. Ranges are rounded outwards. */
export function survivalText(result, { survival, lower, upper, survivalLeast, survivalMost }) {
  if (survival === undefined && survivalLeast !== undefined) {
    const least = Math.floor(100 * survivalLeast + 1e-9) / 100;
    const most = Math.ceil(100 * survivalMost - 1e-9) / 100;
    return `between ${least.toFixed(2)} and ${most.toFixed(2)}, no CI`;
  }
  if (!result.forPublication || survival === undefined) return intervalText(result, survival, lower, upper);
  return withLimits((each) => (Number(each.toFixed(2)) === each ? each.toFixed(2) : knownText(each)), survival, lower, upper);
}

/** For the team: with three decimals below 0.1, so that 0.046 and 0.054 differ. */
export function pText(result, p) {
  if (p === undefined) return "";
  if (p < 0.001) return "<0.001";
  return result.forPublication ? ownDigits(p, 2) : p.toFixed(p < 0.1 ? 3 : 2);
}

/** The ends of a range that were rounded before, with their own digits or with so many decimals. */
export const rangeText = (least, most, places) =>
  [least, most].map((end) => (places === undefined ? knownText(end) : end.toFixed(places))).join(" to ");

/** `920 rows, 509 events`, without the counts that are not shown. */
export function countsText(counts) {
  return Object.entries(counts).filter(([, count]) => count !== undefined)
    .map(([noun, count]) => `${count} ${noun}${count === 1 ? "" : "s"}`).join(", ");
}

/** What a paper calls a column of a result: `Age (years)`. */
export function columnTitle({ labels }, column) {
  const { label, unit } = labels?.[column] ?? {};
  return `${label ?? column}${unit === undefined ? "" : ` (${unit})`}`;
}

/** What a paper calls a value of a column. */
export function valueTitle({ labels }, column, value) {
  const names = labels?.[column]?.valueLabels ?? {};
  return Object.hasOwn(names, value) ? names[value] : value;
}

/** `name`: a column, or column=value. Both may contain an equals sign. */
export function featureTitle(result, name) {
  const [column = name] = Object.keys(result.labels ?? {}).filter((each) => `${name}=`.startsWith(`${each}=`)).sort((a, b) => b.length - a.length);
  return levelTitle(result, { column, value: column === name ? undefined : name.slice(column.length + 1) });
}

/** A column, with one of its values if there is one: `Sex=Male`. */
export const levelTitle = (result, { column, value }) =>
  `${columnTitle(result, column)}${value === undefined ? "" : `=${valueTitle(result, column, value)}`}`;

/** The name of an interaction joins its features with colons. */
export function termNameTitle(result, name) {
  if (Object.hasOwn(result.labels ?? {}, name)) return columnTitle(result, name);
  return name.split(":").map((part) => featureTitle(result, part)).join(":");
}

export const termTitle = (result, term) => (term.column === undefined ? termNameTitle(result, term.name) : levelTitle(result, term));

/** A value that was rounded before, with the digits that it has. */
export const knownText = (value) => (value === undefined ? "–" : String(Number(value.toPrecision(12))));

/** Marks a rounded number among exact ones. In a publication all are rounded, and the captions say so. */
export const marked = (result, isRounded, text) => (isRounded && !result.forPublication ? `≈${text}` : text);

/** Why a term has no estimate. */
export function noEstimateText({ problems = [] }, term) {
  if (problems.some(({ reason, terms = [] }) => reason === "SmallGroup" && terms.includes(term.name))) return "withheld";
  return term.rows === 0 ? "no rows" : "not estimable";
}

export const statisticText = (result, value) => (result.forPublication ? ownDigits(value, 3) : value.toFixed(2));

export const ROUNDED_COUNTS = "Counts are rounded to multiples of 5, and need not add up.";
