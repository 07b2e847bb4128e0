"""Stage 5: merge a new draft with the previous import and the user's edits."""
