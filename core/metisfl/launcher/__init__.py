"""Starts child processes, and makes sure that they end with their parent.

A child is a new program, or a fork of a server that has imported libraries. It is never a fork of the caller, and never
imports the caller's main module. So the caller may be a notebook, have threads, or lack `if __name__ == "__main__"`.
The processes of `multiprocessing` offer neither that nor an environment for each child, so only its connections are
used.
"""
