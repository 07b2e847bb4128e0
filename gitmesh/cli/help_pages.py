"""A command's two help pages: the brief one of `-h`, and the full one of `--help`."""

from __future__ import annotations

import inspect
import re
import sys
import textwrap
from collections.abc import Mapping, Sequence

import click

from gitmesh.cli.help_layouts import LAYOUTS, SHARED_COMMON, SHARED_GROUPS, HelpLayout

Rows = dict[str, tuple[str, str]]
"""The two columns of each visible option, by its long name."""

_HANDFUL = 6
_SENTENCE_END = re.compile(r"(?<=\.) +(?=[A-Z\[])")
_HELP_ROW = ("-h, --help", "Show the brief (-h) or the full help.")
_SHARED = " ".join(SHARED_GROUPS.values()).split()


def brief_page(ctx: click.Context) -> str:
    """Return the summary, examples and common options, and point to `--help` if it has more."""
    command, page, rows = ctx.command, ctx.make_formatter(), option_rows(ctx)
    common = _common_rows(rows, layout_of(ctx))
    summary = command.get_short_help_str(sys.maxsize)

    command.format_usage(ctx, page)
    _write_paragraph(page, summary, indent="  ")
    _write_examples(ctx, page)
    _write_commands(ctx, page)
    _write_rows(page, "Options" if common.keys() == rows.keys() else "Common options", list(common.values()))
    if common != rows or summary != inspect.cleandoc(command.help or ""):
        _write_paragraph(page, f"For all options and details, run `{ctx.command_path} --help`.")
    return page.getvalue().rstrip("\n")


def full_page(ctx: click.Context) -> str:
    """Return the whole description, every option in its group, and the examples."""
    page = ctx.make_formatter()
    ctx.command.format_usage(ctx, page)
    ctx.command.format_help_text(ctx, page)
    groups = _group_rows(option_rows(ctx), layout_of(ctx))
    groups[list(groups)[-1]].append(_HELP_ROW)
    for title, rows in groups.items():
        _write_rows(page, title, rows)
    _write_commands(ctx, page)
    _write_examples(ctx, page)
    return page.getvalue().rstrip("\n")


def layout_of(ctx: click.Context) -> HelpLayout:
    return LAYOUTS.get(ctx.command_path.removeprefix(ctx.find_root().command_path).strip(), HelpLayout())


def option_rows(ctx: click.Context) -> Rows:
    rows = {}
    for each in ctx.command.params:
        if isinstance(each, click.Option) and (row := each.get_help_record(ctx)):
            rows[max(each.opts, key=len)] = row
    return rows


def examples_of(ctx: click.Context) -> list[str]:
    """Return the layout's examples, then the command's own."""
    return [*layout_of(ctx).examples, (ctx.command.epilog or "").removeprefix("Example: ")]


def _common_rows(rows: Rows, layout: HelpLayout) -> Rows:
    """Select the options of the brief page. Those of a large command keep only their first sentence."""
    if len(rows) <= _HANDFUL and layout.common is None:
        return rows
    by_default = [name for name in rows if name not in _SHARED or name in SHARED_COMMON]
    common = {}
    for name in by_default if layout.common is None else layout.common.split():
        usage, text = rows[name]
        common[name] = (usage, _SENTENCE_END.split(text)[0])
    return common


def _group_rows(rows: Rows, layout: HelpLayout) -> dict[str, list[tuple[str, str]]]:
    """Sort the options into groups. Those that no group names come first."""
    if len(rows) <= _HANDFUL:
        return {"Options": list(rows.values())}
    named: Mapping[str, str] = {**layout.groups, **SHARED_GROUPS}
    groups: dict[str, list[tuple[str, str]]] = {title: [] for title in ("Options", *named)}
    for name, row in rows.items():
        title = next((title for title, names in named.items() if name in names.split()), "Options")
        groups[title].append(row)
    return groups


def _write_paragraph(page: click.HelpFormatter, text: str, indent: str = "") -> None:
    page.write_paragraph()
    page.write(click.wrap_text(text, page.width, indent, indent) + "\n")


def _write_rows(page: click.HelpFormatter, title: str, rows: Sequence[tuple[str, str]]) -> None:
    if rows:
        with page.section(title):
            page.write_dl(rows, col_max=22)


def _write_commands(ctx: click.Context, page: click.HelpFormatter) -> None:
    if isinstance(ctx.command, click.Group):
        ctx.command.format_commands(ctx, page)


def _write_examples(ctx: click.Context, page: click.HelpFormatter) -> None:
    """Write the examples, continuing long ones with a backslash so that they can be pasted."""
    examples = examples_of(ctx)
    page.write("\nExamples:\n" if examples[1:] else "\n")
    for example in examples:
        lines = textwrap.wrap(
            example,
            # A comment cannot be continued.
            sys.maxsize if " # " in example else page.width - 2,
            initial_indent="  " if examples[1:] else "  Example: ",
            subsequent_indent="      ",
            break_long_words=False,
            break_on_hyphens=False,
        )
        page.write(" \\\n".join(lines) + "\n")
