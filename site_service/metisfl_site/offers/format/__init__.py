"""What travels between a coordinator and a site: an offer with its code and statement, the keys, and the inbox."""
