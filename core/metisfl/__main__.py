"""`python -m metisfl` is the `metisfl` command."""

from pkgutil import resolve_name

from metisfl.host.first_process import end_on_sigterm

end_on_sigterm(143)

# By name, because the core imports no package above it.
resolve_name("metisfl_cli.main:main")(prog_name="metisfl")
