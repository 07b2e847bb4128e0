"""Printing and prompting that commands share. `gitmesh.report` renders the larger reports."""
