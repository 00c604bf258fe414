from metisfl.project.remembering import remembered


def test_a_file_is_checked_again_only_with_another_name_or_content():
    checked = []

    @remembered
    def is_long(name, content):
        checked.append((name, content))
        return len(content) > 1

    files = [("a.py", b"x"), ("a.py", b"xy"), ("b.py", b"x")]

    assert [is_long(*file) for file in files * 2] == [False, True, False] * 2
    assert checked == files
