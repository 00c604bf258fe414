"""Lets the commands for federations in a cluster, such as `resume` and `export`, work on the folder of a local run."""
