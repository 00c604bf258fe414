"""`python -m metisfl` is the `metisfl` command."""

from metisfl.host.first_process import end_on_sigterm

end_on_sigterm(143)

from metisfl.cli.main import main  # noqa: E402

main(prog_name="metisfl")
