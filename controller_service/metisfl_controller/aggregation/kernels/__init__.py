"""Numba kernels. Only this package imports Numba.

Run them from one thread: the OpenMP teams of two calling threads would compete for the same cores.

The fold is limited by memory bandwidth, which explains these choices:

- An update waits for others that can share its pass. It waits for as long as one fold takes, and at most 20 ms.
- The last pass of a round also divides, and does not write the sums back.
- Threads take their next block from a shared counter, because a core that also receives uploads is slower than the
  others.
- Kernels read uploads in their encoded form, directly from the staging slot.
- The loops for float32 and bfloat16 use vectors of sixteen elements (`kernels/vectors.py`). LLVM would choose four, and
  each addition would then wait for the previous one. They also prefetch each model.
- Models are allocated in huge pages (`metisfl/wire/huge_pages.py`).

Cached kernels are code, so the controller does not use a cache folder that belongs to another user or that everyone can
write to.
"""
