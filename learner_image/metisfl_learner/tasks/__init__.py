"""Running the user's code for one task. Nothing here or in the layers below uses a connection."""
