"""Lets the commands for federations in a cluster work on the output folder of `metisfl run`."""
