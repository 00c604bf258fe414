"""What a steward reads about an offer or an account, in a terminal or on a printed page."""
