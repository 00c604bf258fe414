"""Access to this machine: files, disks, memory, installed packages and the module search path.

This module imports nothing, because `search_path` runs before the standard library comes first in the search path.
"""
