"""Reads files of conversations, and turns them into tokens for a language model. It imports no framework."""
