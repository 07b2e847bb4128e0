"""Formats and escapes the words, times and sizes in messages."""
