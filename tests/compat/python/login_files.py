"""Reads the properties files of ../programs.rs."""

from pathlib import Path

Login = dict[str, str]

# Larger than a TLS record.
VALUE = b"0123456789" * 4000
LIMIT_SECONDS = 30


def load(file: str) -> Login:
    return dict(line.split("=", 1) for line in Path(file).read_text().splitlines())


def jaas(login: Login, option: str) -> str:
    """A quoted option of the JAAS entry."""
    return login.get("sasl.jaas.config", "").partition(f'{option}="')[2].partition('"')[0]


def bearer_token(login: Login) -> str:
    return Path(login["sasl.oauthbearer.token.endpoint.url"].removeprefix("file:")).read_text()
