"""Times the commands that users wait for, beside plain code that does the same on pooled data."""
