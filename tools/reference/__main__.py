"""`python -m tools.reference`: regenerate the reference pages."""

from tools.reference import FOLDER, PAGES, render

for name in PAGES:
    (FOLDER / name).write_text(render(name), "utf-8")
