"""Programs that read a site's table. Each runs in a child process (`offers.child`), and reads and writes JSON."""
