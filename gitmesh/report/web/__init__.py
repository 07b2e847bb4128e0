"""Render the web overview as static pages."""
