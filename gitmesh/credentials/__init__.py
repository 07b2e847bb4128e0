"""Recognises credentials by their names and formats, and masks them."""
