"""The measurement behind `make coverage`."""

import signal
import subprocess
import venv

from hack._coverage.measurement import Measurement

PROGRAM = """\
import os, sys
if sys.argv[1] == "fork":
    if os.fork() == 0:
        os._exit(0)
    os.wait()
    os.kill(os.getpid(), 9)
else:
    print("another run")
"""


def test_lines_of_forked_and_killed_processes_add_up_until_the_source_changes(tmp_path):
    source = tmp_path / "package" / "program.py"
    source.parent.mkdir()
    source.write_text(PROGRAM)
    venv.create(tmp_path / "venv", symlinks=True)
    site_packages = next(tmp_path.glob("venv/lib/*/site-packages"))
    command = [tmp_path / "venv" / "bin" / "python", source]
    measurement = Measurement(tmp_path, ["package"], tmp_path / "records")

    with measurement.recording(site_packages):
        assert subprocess.call([*command, "fork"], env={}) == -signal.SIGKILL
    subprocess.check_call([*command, "not measured"])
    assert measurement.reached_lines() == {str(source): [1, 2, 3, 4, 5, 6]}

    with measurement.recording(site_packages):
        subprocess.check_call([*command, "print"])
    assert measurement.reached_lines() == {str(source): [1, 2, 3, 4, 5, 6, 8]}

    source.write_text(f"\n{PROGRAM}")
    assert measurement.reached_lines() == {str(source): []}
