// The rows that criteria have excluded, in the words of `metisfl results`.

import { plural } from "./format.js";

export const excludedTexts = ({ excluded = [] }) => excluded.map(({ criteria, undecided, rows }) => {
  const reasons = [...criteria.map((criterion) => `not (${criterion})`), ...(undecided ? ["a missing value in a criterion"] : [])];
  return `Excluded ${Number.isInteger(rows) ? plural(rows, "row") : "fewer than minCount rows"}: ${reasons.join(", or ")}.`;
});
