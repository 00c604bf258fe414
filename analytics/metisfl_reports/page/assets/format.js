// Numbers as people read them.

/** `0.4 s`, `28 s`, `3 min 20 s`, `2 h 5 min`. */
export function duration(exact) {
  if (exact >= 0.05 && exact < 9.95) return `${exact.toFixed(1)} s`;
  const seconds = Math.max(0, Math.round(exact));
  if (seconds < 60) return `${seconds} s`;
  const minutes = Math.floor(seconds / 60);
  if (minutes < 60) return seconds % 60 ? `${minutes} min ${seconds % 60} s` : `${minutes} min`;
  return minutes % 60 ? `${Math.floor(minutes / 60)} h ${minutes % 60} min` : `${minutes / 60} h`;
}

/** As `duration`, in whole seconds, for times that change once a second. */
export function wholeDuration(seconds) {
  return duration(Math.round(seconds)).replace(".0 s", " s");
}

/** As `duration`, but with milliseconds below one second. */
export function exactDuration(seconds) {
  return seconds >= 1 ? `${seconds.toFixed(2)} s` : `${number(1000 * seconds, 3)} ms`;
}

/** `812 B`, `14.2 KiB`, `3.0 GiB`. */
export function size(bytes) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let unit = 0;
  for (; bytes >= 1024 && unit < 4; unit++) bytes /= 1024;
  return `${unit ? bytes.toFixed(1) : bytes} ${units[unit]}`;
}

/** Four significant digits, and all before the point. */
export function number(value, digits = 4) {
  if (!Number.isFinite(value)) return "–";
  return String(Math.abs(value) >= 10 ** digits && Math.abs(value) < 1e15 ? Math.round(value) : Number(value.toPrecision(digits)));
}

/** With four decimals, so that the points of a column are in line; empty if there is no value. */
export function decimals(value) {
  if (value === undefined) return "";
  return value === 0 || (Math.abs(value) >= 0.001 && Math.abs(value) < 1000) ? value.toFixed(4) : number(value);
}

/** A share from 0 to 1 as `12.5 %`. */
export function percent(share) {
  if (share === undefined) return "–";
  return share > 0 && share < 0.0005 ? "< 0.1 %" : `${(100 * share).toFixed(1)} %`;
}

export function plural(count, noun) {
  return `${count} ${noun}${count === 1 ? "" : "s"}`;
}

/** `a and b`, or `a, b, c and 4 more`. */
export function listed(names, most = 3) {
  const shown = names.length > most + 1 ? [...names.slice(0, most), `${names.length - most} more`] : names;
  return shown.length > 1 ? `${shown.slice(0, -1).join(", ")} and ${shown.at(-1)}` : shown.join("");
}

/** With a capital letter and a full stop. */
export function sentence(text) {
  return text && `${text[0].toUpperCase()}${text.slice(1)}.`;
}

/** A path as one argument of a command. */
export function shellWord(text) {
  return /^[\w./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}

/** Seconds since the epoch of an RFC 3339 time. */
export function seconds(time) {
  return Date.parse(time) / 1000;
}

/** A terminal marks a hidden value with a hyphen, and the page with a dash. */
export const withDashes = (text) => text.replace(/(?<=^|[ (/])-(?=$|[ )/])/g, "–");

/** A value with the digits that an interval supports, as in metisfl.display.intervals. Without an interval, as `number`. */
export function supported(value, { lower, upper } = {}) {
  if (!(upper > lower)) return number(value);
  const places = 1 - Math.floor(Math.log10(2 * (upper - lower)) + 1e-9);
  if (places < 0) return (Math.round(value * 10 ** places) / 10 ** places).toFixed(0);
  // Python writes the tables beside these values. It rounds the exact binary value, and a half to an even digit.
  const digits = Math.min(20, places);
  const style = { minimumFractionDigits: digits, maximumFractionDigits: digits, roundingMode: "halfEven", signDisplay: "negative", useGrouping: false };
  return new Intl.NumberFormat("en", style).format(value.toFixed(100));
}
