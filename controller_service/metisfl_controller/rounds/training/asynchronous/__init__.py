"""Protocol Asynchronous: updates fill a buffer, and each full buffer becomes a version."""
