"""The rules that keep a result from showing a few persons or a few sites (docs/reference/disclosure.md). Pure.

Each rule holds for any values and any coding, and is judged from sums, so that it also works under masks.

- `counts`: no count below `minCount` is shown, or follows from a total.
- `values`: a few rows do not make up the mean and the deviation of a number.
- `span`: a few rows do not make up any combination of a model's columns.
- `sites`: no sum rests on fewer than `minContributors` sites, unless these consent.
"""
