"""The experiments behind the pages of docs/measurements, other than benchmarks.md."""
