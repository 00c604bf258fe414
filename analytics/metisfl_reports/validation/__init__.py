"""The validation of a model: its document, the tables and figures that show it, and runs that leave out a site."""
