"""Loading the user's class, calling it in its own thread, and checking what it returns."""
