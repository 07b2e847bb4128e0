"""Patterns that find secrets inside connection strings, commands and configuration files. Pure.

Each pattern matches a `head`, which is kept, followed by the secret `value`.
"""

from __future__ import annotations

import re

from gitmesh.credentials.words import is_secret

_NAME = r"(?<![\w.-])(?<!\$\{)-{0,2}(?P<name>[A-Za-z_][\w.-]*)"
_QUOTED = r"""(?P<value>(?:\\.|(?!(?P=quote))[^\\\n])+)(?=(?P=quote))"""
_QUOTE = r"""(?P<quote>["'])"""
_BARE = r"""(?P<value>[^\s"'<>=|&;,{\[(\\][^\s"'&;,}\\]*)"""
_HINT = r"(?<![\w.-])(?=[\w.-]*(?i:pass|pw|secret|token|key|salt|pepper|psk|credential))"
"""A lookahead that prevents a harmless setting from matching and hiding a secret inside its value."""
_REST = r"""(?P<value>[^\s"']*[^\s"',;])"""

DELIMITED_SETTINGS = tuple(
    re.compile(each, re.MULTILINE)
    for each in (
        rf"""(?P<head>\b{_HINT}{_NAME} *= *(?P<quote>"{{3}}|'{{3}})\s*)"""
        r"(?P<value>\S[\s\S]*?)(?=\s*(?P=quote))",
        rf"""(?P<head>"{_HINT}{_NAME}":[ \r]*\n\s*{_QUOTE}){_QUOTED}""",
        rf"""(?P<head>\b{_HINT}{_NAME}(?! :')["']?\]?[ \t]*(?:=>|[:=])[ \t]*{_QUOTE}){_QUOTED}""",
        rf"""(?P<head>(?=--){_NAME}[ =]{_QUOTE}){_QUOTED}""",
        rf"""(?P<head>\bdefine\(\s*["']{_NAME}["']\s*,\s*{_QUOTE}){_QUOTED}""",
        rf"""(?P<head><(?:\w+ (?:key|name)=["'])?{_NAME}["']?>)(?P<value>[^<\n]+)(?=</)""",
        rf"""(?P<head>\b(?:key|name)=["']{_NAME}["']\s+value={_QUOTE}){_QUOTED}""",
        rf"""(?P<head>^[ \t-]*{_NAME}: +)(?P<value>[^\s"'#|>!&*{{\[].*?)(?<!,)(?= +#|[ \r]*$)""",
        rf"""(?P<head>^[ \t]*{_NAME} *= *)(?!.*[;&][\w ]+=)(?P<value>[^\s"'>]\S*)(?<![,;])(?=[ \r]*$)""",
    )
)
"""Settings whose syntax delimits the value: quotes, XML, or a line of YAML or INI."""
_KEY = rf"^(?P<indent> *)(?P<dash>- )?{_HINT}{_NAME}:"
_BELOW = r"\r?\n(?P=indent)(?(dash)  )"
_NO_MAP = r"(?!#|(?:- )?\S+:(?:\s|$))\S[^\r\n]*"
BLOCK_SETTINGS = tuple(
    re.compile(each, re.MULTILINE)
    for each in (
        rf"(?P<head>{_KEY} +[|>][+-]? *{_BELOW} +)(?P<value>\S[^\r\n]*(?:{_BELOW} [^\r\n]*)*)",
        rf"(?P<head>{_KEY} *{_BELOW}(?: +|(?=- )))(?P<value>{_NO_MAP}(?:{_BELOW}(?: +|(?=- )){_NO_MAP})*)",
        rf"""(?P<head>\b{_HINT}{_NAME}["']?[ \t]*(?:=>|[:=])[ \t]*\[)(?P<value>[^\[\]{{}}()>]+)(?=\])""",
    )
)
"""Settings whose value is a text block, a list, or on the following lines."""
ITEM = re.compile(r"""[^\s"',]{2,}""")
BYTES = re.compile(r"[\s,0-9x-]+")
PASSWORD_OPTIONS = {
    "sshpass": "-p",
    "mosquitto_sub": "-P",
    "mosquitto_pub": "-P",
    "redis-cli": "-a",
    "mongosh": "-p",
}
"""Each program's short option for a password."""
_WORD = r"""(?:\\?["'])?)(?P<value>(?![-<>])[^\s"'`;|&)\\]+)"""
WORD_SETTINGS = (
    re.compile(rf"(?P<head>{_HINT}{_NAME}=){_BARE}"),
    re.compile(
        r"(?m)(?P<head>^[ \t]*(?P<name>requirepass|masterauth|auth_pass|rootpw|bindpw|\w*passw(?:or)?d)"
        r"[ \t]+\"?)"
        r"(?P<value>[^\s\"=:{][^\s\"]*)(?=\"?[ \r]*$)"
    ),
    re.compile(rf"""(?P<head>["'](?=[Xx]-){_HINT}{_NAME}: ?){_BARE}"""),
)
"""Settings whose value is one word."""
ISSUED = tuple(
    (name, re.compile(each))
    for name, each in (
        (
            "password-hash",
            r"(?P<head>)(?P<value>\$(?:2[abxy]|apr1|argon2\w+|pbkdf2[\w-]*|[156y])\$"
            r"[\w./+=,-]+\$[\w./+=,$-]{10,}[\w./+=])",
        ),
        (
            "notification",
            r"(?P<head>\b(?:discord|gotifys?|slack|telegram|tgram|pushover|pover|pushbullet|pbul|teams)://)"
            + _REST,
        ),
        (
            "webhook",
            r"(?P<head>/api/webhooks/(?=[0-9])|hooks\.slack\.com/services/|hc-ping\.com/|telegram\.org/bot)"
            + _REST,
        ),
        (
            "token",
            r"(?P<head>)(?P<value>(?<![\w-])(?:gh[pousr]_|github_pat_|glpat-|xox[abp]-|tskey-)[\w-]{16,})",
        ),
        # NocoDB and InfluxDB name their login parameters `u` and `p`.
        ("password", r"(?P<head>[?&;]u=[^\s&;]+(?:[&;][^\s&;]+)*?[&;]p=)(?P<value>[^\s&;\"']+)"),
        ("password", r"(?P<head>[?&;]p=)(?P<value>[^\s&;\"']+)(?=\S*[&;]u=)"),
        ("token", r"(?P<head>[?&]auth=)(?P<value>(?=[^\s&\"']*[0-9])[^\s&\"']{8,})"),
        ("claim", r"(?P<head>^)(?P<value>claim-[\w-]{10,}$)"),
        ("token", r"(?P<head>\bhttps?://)(?P<value>[\w-]{16,})(?=@)"),
        ("token", r"(?P<head>Authorization[\"':= ]+(?:Bearer|Basic|Token) )(?P<value>[\w.+/=~-]+)"),
    )
)
"""Named patterns for secrets with a recognisable format, which the vault cannot generate."""
STRUCTURED = re.compile(
    r"def00000[0-9a-f]{128}|eyJ[\w-]+\.[\w-]+\.[\w-]+|AGE-SECRET-KEY-1\w+"
    r"|-----BEGIN .*|\{\s*\".*|.*\S\s*\n\s*\S.*",
    re.DOTALL,
)
"""Keys with a checksum, signature or syntax: PHP Defuse, JWT, age, PEM, JSON and multi-line values."""
ARGUMENTS = tuple(
    re.compile(rf"(?P<head>\b{each} +{_WORD}")
    for each in (
        r"mc (?:alias set|config host add)(?: +-\S+)*(?: +[^\s;&|]+){3}",
        r"htpasswd +-(?=\w*b)(?:\w*n\w*|(?!\w*n)\w+ +[^\s-]\S*) +[^\s;&|]+",
        r"rabbitmqctl +(?:add_user|change_password) +[^\s;&|]+",
    )
)
"""Passwords passed as positional arguments."""
_ROLE_STATEMENT = r"\b(?:CREATE|ALTER)\s+(?:USER|ROLE)\s[^;]{0,200}?\sPASSWORD"
_SET_STATEMENT = r"\bSET\s+PASSWORD\s+(?:FOR\s+\S+\s*)?=\s*"
_PSQL_VARIABLE = r"\\set[ \t]+\w*(?:pass|pw|secret)\w*[ \t]+"
SQL_LOGIN = re.compile(
    rf"(?i)(?:\bIDENTIFIED\s+(?:(?:WITH|VIA)\s+\w+\s+)?(?:BY|AS|USING)\s+|{_ROLE_STATEMENT}\s+|{_PSQL_VARIABLE}"
    rf"|{_SET_STATEMENT})(?:PASSWORD\s*\(?\s*)?(?P<value>[^\s;]+)"
)
"""Any expression in the position of a password in SQL."""
LOGINS = ARGUMENTS + tuple(
    re.compile(each)
    for each in (
        rf"(?i)(?P<head>\bIDENTIFIED\s+(?:WITH\s+\w+\s+)?BY\s+{_QUOTE}){_QUOTED}",
        rf"(?i)(?P<head>{_ROLE_STATEMENT}\s+E?(?P<quote>'|\$\w*\$)){_QUOTED}",
        rf"(?i)(?P<head>{_SET_STATEMENT}{_QUOTE}){_QUOTED}",
        rf"(?i)(?P<head>\b(?:PASSWORD|crypt)\s*\(\s*(?P<quote>')){_QUOTED}",
        rf"""(?i)(?P<head>(?:=|\bUSING)\s*PASSWORD\s*\(\s*(?P<quote>")){_QUOTED}""",
        rf"(?i)(?P<head>{_PSQL_VARIABLE}(?P<quote>')){_QUOTED}",
        rf"(?P<head>\b(?:PDO|mysqli|mysqli_connect)\([^,()]+,[^,()]+,\s*{_QUOTE}){_QUOTED}",
        r"(?m)(?P<head>^user \S+ (?:\S+ )*?>)(?P<value>\S+)",  # Redis
        r"(?m)(?P<head>^[ \t]*stats auth [\w.-]+:)(?P<value>\S+)",  # HAProxy
        r"(?m)(?P<head>^user=(?P<user>[A-Za-z][\w.-]*):)(?P<value>(?!(?P=user)\s*$)\S+)",  # coturn
        r"""(?P<head>\becho ["']?[\w.-]+:)(?P<value>[^\s"']+)(?=["']? *\| *chpasswd)""",
        r"(?P<head>jdbc:oracle:\w+:\w+/)(?P<value>[^\s@]+)(?=@)",
        r"(?P<head>(?<![\w.-])[\w.-]+:)(?P<value>[^\s/]\S*)(?=@(?:tcp|unix)\()",
        r"(?P<head>://[\w.+-]+@[\w.-]+:)(?P<value>[^\s/,]+)(?=@)",
        r"(?P<head>://[\w.-]*:)(?![0-9]+/)(?P<value>[\w+=]*/[\w+/=]*)(?=@)",
        r"""(?P<head>\bcurl\b[^|;\n]* (?:-u|--user) ["']?[\w.@-]+:)(?P<value>[^\s"';|]+)""",
        rf"(?P<head>\b(?:mysql|mariadb)[\w-]*(?: [^|;&\n]*?)? -p{_WORD}",
        *(
            rf"(?P<head>\b{name}(?: (?!ssh |scp )[^\s|;&]+)*? {option} ?{_WORD}"
            for name, option in PASSWORD_OPTIONS.items()
        ),
    )
)
"""Passwords outside valid URLs: Go DSNs, users with `@`, passwords with `/`, options and user lists."""


SQL_WORD = re.compile(
    r"(?i)(?:for|null|expire|history|reuse|text|bytea|blob|(?:n?var)?char(?:\([0-9]+\)?)?|password\(.*)[,;]?"
)
"""Words that follow `PASSWORD` in SQL but are not passwords, including in scripts and commands."""


def cannot_be_generated(value: str) -> bool:
    """Return whether a secret has a validated format that the vault cannot produce."""
    return any(each.fullmatch(value) for each in (STRUCTURED, *(pattern for _, pattern in ISSUED)))


def is_setting_secret(name: str, value: str) -> bool:
    """Return whether a setting holds a literal secret rather than a placeholder or URL."""
    is_elsewhere = value.startswith(("<", "{", "%", "`")) or "://" in value or SQL_WORD.fullmatch(value)
    return name.lower() not in ("key", "keys") and not is_elsewhere and is_secret(name, value)
