"""DP-SGD for PyTorch: the gradients of single examples, their clipping, and the batches and losses that allow both."""
