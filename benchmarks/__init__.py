"""A regular package, because Opacus installs another one with this name, which would hide a namespace package."""
