"""What users of Windows are told. Commands for clusters work there, and the others need WSL."""

NEEDS_UNIX = "does not work on Windows; run it in WSL, the Windows Subsystem for Linux (`wsl --install`)"
UNIX_MODULES = ("fcntl", "resource", "termios", "uvloop")


def on_windows() -> bool:
    import platform

    return platform.system() == "Windows"
