"""Aggregates uploaded models into the next global model.

Sums are float64, and are not normalised, because the total weight is known only at the end. Each update is added after
the previous one, as s = s + w·x with one rounding. Partial sums in float32 are not used, because the result would then
depend on which updates are folded together. With K uploads, integers are exact while (K + 2) · 2⁻⁵³ · max |x| is below
one half.

Each chunk is checked for values that are not finite as soon as it is in its slot, while it is still in the cache. A
faulty upload is rejected before it is folded, because subtracting it later would not restore the sums exactly.

The fold is limited by memory bandwidth and not by arithmetic, so one pass folds up to eight updates.
"""
