"""Recognizes credentials in the strings that init would write.

Go's package redact checks the finished file too, but it sees neither the script's own variables nor a notebook's secrets.
"""

from __future__ import annotations

import base64
import json
import os
import re
import urllib.parse
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from .patching import after_import, wrap

NAMES = json.loads(Path(__file__).with_name("secret_names.json").read_text())  # a copy of Go's redact.SecretNames
PASSWORD_NAME = re.compile(NAMES["password"], re.IGNORECASE)
SECRET_NAME = re.compile(f"{NAMES['password']}|{NAMES['secret']}", re.IGNORECASE)
# These may also name an option, such as ANSWER_KEY=solution.
VAGUE_NAME = re.compile(f"{NAMES['vague']}|{NAMES['common']}", re.IGNORECASE)
OPTION = re.compile(r"[a-z_]+")
WORDS = re.compile(r"[\W_]*((([A-Z]?[a-z]{1,14}|[A-Z]{1,14})\d{0,2}|\d{1,4}|[a-z]{0,5}\d{1,2}(k|b|st|nd|rd|th))(\W|_|$)+)*")
# A switch, a model's token or a path. A base64 key may start with a slash too.
HARMLESS = re.compile(r"(?i:true|false|none)|<.*>|\[\w+\]|(/[a-z_.-]+|/Users|~|\.\.?)(/.*)?|[\w./-]+\.(json|ya?ml|pem|key|txt)")
RANDOM_TEXT = re.compile(r"(?=[A-Za-z]*\d)(?=\d*[A-Za-z])[A-Za-z0-9]{20,}")
URL_SECRET = re.compile(r"://[^/\s@:]*:([^/\s@]+)@|[?&][\w-]*(?:signature|sig|token|credential|key)=([^&\s]+)", re.IGNORECASE)
LITERAL_SECRET = re.compile(r"(?=.*\d)[\w.+/=-]{16,}")
KNOWN_FORMAT = re.compile(
    r"\b(sk-[\w-]{16,}|hf_[A-Za-z0-9]{30,}|A[KS]IA[A-Z0-9]{16}|AIza[\w-]{30,})|Bearer [\w.+/=-]{16,}|Token (?=[A-Za-z]*\d)\w{16,}"
    r"|\b[a-z]{2,6}[_-](?=[A-Za-z]*\d)(?=[a-z0-9]*[A-Z])[A-Za-z0-9]{32,}"  # a provider's prefix and a random text
)
# A value under one of these names is a credential, whatever its spelling.
CREDENTIAL_NAME = (
    r"passw(?:or)?d|passphrase|[_-]pwd|(?:api|access|private|secret)[_-]?key|(?:client|app|api)[_-]?secret"
    r"|(?:api|access|auth|bot|hf)[_-]?token"
)
NAMED_CREDENTIAL = re.compile(rf"(?i)({CREDENTIAL_NAME})s?(_?\d+)?$")
STORED_CREDENTIAL = re.compile(
    rf"""(?im)({CREDENTIAL_NAME})["']?[ \t]*[:=][ \t]*(?:"((?:[^"\\\n]|\\.)*)"|'([^'\n]*)'|([^\s"']\S*))"""
)
DUMMY_KEY = re.compile(r"(?i)\W*|token-abc123|(sk|hf)[-_]([x.*]+|\d{1,6})|\$\{?\w+\}?")  # for a local server, or to be filled in
SETTINGS_FILE = re.compile(r"(?i)(\.(json|ya?ml|toml|ini|cfg|conf|env|txt|key)|/\.?\w+)$")
MAX_SETTINGS_BYTES, MAX_SETTINGS_FILES = 1 << 16, 1000
MIN_LENGTH, MIN_PASSWORD_LENGTH = 8, 4
FRAGMENT_LENGTH = 12

history: list[tuple[str, str]] = []  # each variable with each value that it has had
notebook_secrets: dict[str, str] = {}
settings_files: set[str] = set()  # that the script has read
notebook_stores: list[Any] = []  # the objects that have Colab's get or Kaggle's get_secret


class Credential(Exception):
    """Its argument is a string that source must not hold."""


@after_import("google.colab", "google.colab.userdata", "kaggle_secrets")
def watch_notebook_secrets(module: Any) -> None:
    def record(original: Any, *args: Any, **options: Any) -> Any:
        value = original(*args, **options)
        notebook_secrets[[*args, *options.values()][-1]] = value
        return value

    for store in (module, vars(module).get("userdata"), vars(module).get("UserSecretsClient")):
        for getter in getattr(store, "__dict__", {}).keys() & {"get", "get_secret"}:
            wrap(store, getter, record)
            notebook_stores.append(store)


def is_secret(name: str, value: str) -> bool:
    """Reports whether an environment variable holds a credential, by its name or its value."""
    if value and notebook_secrets.get(name) == value or KNOWN_FORMAT.search(value) or URL_SECRET.search(value):
        return True
    if len(value) < (MIN_PASSWORD_LENGTH if PASSWORD_NAME.search(name) else MIN_LENGTH) or HARMLESS.fullmatch(value):
        return False
    return bool(SECRET_NAME.search(name) or RANDOM_TEXT.search(value) or VAGUE_NAME.search(name) and not OPTION.fullmatch(value))


def is_named_credential(name: str, value: str) -> bool:
    """Reports whether a value is a credential by its name alone. A key, unlike a password, is never made of words."""
    if not NAMED_CREDENTIAL.search(name) or HARMLESS.fullmatch(value) or DUMMY_KEY.fullmatch(value):
        return False
    return bool(PASSWORD_NAME.search(name)) or not WORDS.fullmatch(value)


def note_file(name: Any) -> None:
    if isinstance(name, str | os.PathLike) and len(settings_files) < MAX_SETTINGS_FILES:
        path = os.path.abspath(os.fsdecode(name))
        if SETTINGS_FILE.search(path) and "-packages" + os.sep not in path and not path.startswith(("/proc/", "/sys/", "/dev/")):
            settings_files.add(path)


def stored_credentials() -> Iterator[str]:
    """Yields the credentials in the settings that the script has read, which it may hold under any name."""
    for path in map(Path, sorted(settings_files)):
        try:
            text = path.read_text(errors="replace") if path.is_file() and path.stat().st_size <= MAX_SETTINGS_BYTES else ""
        except OSError:
            continue
        named = [(name, quoted or single or bare) for name, quoted, single, bare in STORED_CREDENTIAL.findall(text)]
        for name, value in [*named, (path.stem, text.strip())]:
            if len(value) >= MIN_PASSWORD_LENGTH and is_named_credential(name, value):
                yield from (value, re.sub(r"\\(.)", r"\1", value))


def fragments(secret: str) -> Iterator[str]:
    """Yields the texts that show a part of a secret, such as one key of a list or the password of a URL."""
    cores = [password or signature for password, signature in URL_SECRET.findall(secret)]
    for core in cores or re.split(r"""[\s,;:|"']+|://[^/]*""", secret):
        if len(core) >= MIN_LENGTH and not WORDS.fullmatch(core):
            yield core
            windows = (core[start : start + FRAGMENT_LENGTH] for start in range(len(core) - FRAGMENT_LENGTH + 1))
            yield from (window for window in windows if not WORDS.fullmatch(window))


def decodings(text: str) -> Iterator[str]:
    """Yields a text as it is, and without the encodings of URLs and of basic authentication."""
    yield text
    if "%" in text:
        yield urllib.parse.unquote(text)
    for encoded in re.findall(r"[A-Za-z0-9+/]{12,}", text):
        yield base64.b64decode(encoded + "A" * (-len(encoded) % 4)).decode("latin-1")


def any_of(texts: set[str]) -> re.Pattern[str]:
    """Returns a pattern that prefers the longest text. A plain word matches only as a whole word."""
    ordered = sorted(texts, key=len, reverse=True)
    patterns = [rf"(?<!\w){re.escape(text)}(?!\w)" if WORDS.fullmatch(text) else re.escape(text) for text in ordered]
    return re.compile(f"({'|'.join(patterns) or '(?!)'})")


class Secrets:
    """The credentials that the script has had access to."""

    def __init__(self, script: str) -> None:
        """A password such as "test" occurs by chance, so it counts only if the script's source names its variable."""
        self.variables: dict[str, str] = {}  # by their values; of several, the earliest that the script names
        values, script = [*notebook_secrets.items(), *history, *os.environ.items()], script.lower()
        for name, value in sorted(values, key=lambda variable: variable[0].lower() not in script):
            if is_secret(name, value) and (name.lower() in script or not WORDS.fullmatch(value)):
                self.variables.setdefault(value, name)
        self.whole = any_of(set(self.variables))
        self.stored = set(stored_credentials()) - self.variables.keys()
        distinct = {value for value in self.stored if len(value) >= MIN_LENGTH and not value.isalpha()}  # a word occurs in other texts by chance
        self.parts = any_of({part for value in self.variables for part in fragments(value)} | distinct)

    def split(self, name: str, text: str) -> list[str]:
        """Returns harmless texts, with the name of an environment variable between each two. name is the text's in the script."""
        pieces = self.whole.split(text)
        for piece in pieces[::2]:
            self.check(name if len(pieces) == 1 else "", piece)
        pieces[1::2] = [self.variables[value] for value in pieces[1::2]]
        return pieces

    def check(self, name: str, value: Any) -> None:
        """Raises Credential if a literal has a credential or a part of one."""
        text = value.decode("latin-1") if isinstance(value, bytes) else value
        if type(value) is int and PASSWORD_NAME.search(name) and len(str(value)) >= MIN_PASSWORD_LENGTH:
            text = str(value)
        if not isinstance(text, str):
            return
        if text in self.stored or is_named_credential(name, text):
            raise Credential(text)
        ends_like_secret = any(match.end() == len(name) for match in SECRET_NAME.finditer(name))  # unlike secret_words_file
        is_named = ends_like_secret or (SECRET_NAME.search(name) or VAGUE_NAME.search(name)) and not WORDS.fullmatch(text)
        if KNOWN_FORMAT.search(text) or is_named and LITERAL_SECRET.fullmatch(text) and not HARMLESS.fullmatch(text):
            raise Credential(text)
        for decoded in decodings(text):
            is_written = decoded is value  # in a function's source, a plain word is no copy of a secret
            found = self.whole.findall(decoded)
            if self.parts.search(decoded) or any(not (is_written and WORDS.fullmatch(secret)) for secret in found):
                raise Credential(text)
