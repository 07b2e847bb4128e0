"""Renders refusals, plans and status as terminal text, JSON, Markdown and web pages. `assess` judges."""
