"""An application's error keeps no part of a password, even if it was cut, and stays readable."""

import random
import re
import time

import pytest

from parti_common.text.passwords import CUT_CHARS, reported_text, without_passwords
from tests.support.seeds import chosen_seeds

SECRET = "XYZZY" * 3


@pytest.mark.parametrize(
    "form",
    [
        "postgresql://cart:{}@db/carts",
        "'amqp://a:{}@b'",
        "host=db password={}",
        "host=db password='a {}'",
        "nats://{}@b",
        "nats://a/{0}/{0}@b",
        "x?PASSWORD={}&y=1",
    ],
)
def test_no_cut_leaves_a_part_of_a_password(form):
    for before in range(CUT_CHARS - 60, CUT_CHARS):
        text = f"{'.' * before} {form.format(SECRET)} has failed"
        for sent in (text, text[:CUT_CHARS]):
            assert not set(SECRET) & set(reported_text(sent)), before
            assert len(reported_text(sent)) <= CUT_CHARS


def test_an_address_without_credentials_stays():
    assert reported_text("no answer from redis://db:6379") == "no answer from redis://db:6379"


# A simple model of the credentials in a URL. It needs quadratic time.
SIMPLE_CREDENTIALS = re.compile(r"(?<=://)\S+(?=@)")
PATH_SCHEMES = ["http", "https", "file", "s3", "s3a", "s3n", "gs", "gcs", "az"]
OTHER_SCHEMES = [
    "nats",
    "mssql",
    "oracle",
    "redis",
    "amqps",
    "postgresql+asyncpg",
    "jdbc:mysql",
    "",
]
# These only begin or end like a scheme of the first list.
OTHER_SCHEMES += ["logs", "profile", "aws3", "httpx", "clickhouse+https", "x-http", "x.gs", "x_az"]
# The first sign in these is not a `/`.
BEFORE_A_SLASH = ["{}@b", "a:{}@b/c", ":{}/x@b", "a@b:{}/x@c/d", "a:1/{}@b"]
AFTER_A_SLASH = ["c2Vj/{}+Q==@b:4222", "/{}@b", "OFFICE/app:{}@db/orders", "a/{}@x/y@b"]


@pytest.mark.parametrize("scheme", PATH_SCHEMES + OTHER_SCHEMES)
def test_only_the_paths_of_pages_files_and_objects_keep_an_at_sign(scheme):
    for spelled in (scheme, scheme.upper(), scheme.title()):
        for around in ("{}", "to {} now", "url={}", "('{}')", '{{"at":"{}"}}', "接続{}"):
            for rest in BEFORE_A_SLASH + AFTER_A_SLASH:
                text = around.format(f"{spelled}://{rest.format(SECRET)}")
                if scheme in PATH_SCHEMES and rest in AFTER_A_SLASH:
                    assert reported_text(text) == text
                else:
                    assert reported_text(text) == SIMPLE_CREDENTIALS.sub("***", text)
                    assert SECRET not in reported_text(text)


def harmless_url(rng):
    start = rng.choice(["https://localhost", "file://", "s3://bucket", "HTTP://10.0.0.1"])
    parts = ["users", "a@example.com", "@shop", "index.js:3:1", "app:1@sha256:ab", "?to=a@b", "C:"]
    return "/".join([start, *rng.choices(parts, k=rng.randint(1, 4))])


def credentials(rng):
    """Return a text with a password, and the same text as it must be shown."""

    def password(signs):
        return "".join(rng.choices([*SECRET, *signs], k=rng.randint(0, 9))) + "X"

    user = rng.choice(["", "cart", "a@example.com", "c##cart", '"cart"'])
    in_url = password([*"/@:?#&%'\",=1", "://"])
    form, secret = rng.choice(
        [
            ("postgresql://{}@db:5432/carts", f"{user}:{in_url}"),
            ("redis://{}@[::1]", f"{user}:{in_url}"),
            ("nats://{}@broker", password("/+=@?#")),
            ("mssql://{}@db/orders", f"OFFICE/app:{in_url}"),
            ("password={}&user=cart", password("/@:=")),
            ("mysql://db/carts?PASSWORD={}&user=cart", password("/:=")),
            ("https://localhost/carts?PASSWORD={}&user=cart", password("/@:=")),
            ("password={}", f"'{password('/@:& ')}'"),
        ]
    )
    return form.format(secret), form.format("***")


@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(3, new=100))
def test_a_generated_text_loses_its_passwords_and_nothing_else(seed):
    rng = random.Random(seed)
    for _ in range(200):
        text = shown = ""
        for _ in range(rng.randint(1, 4)):
            urls = [harmless_url(rng) for _ in range(rng.randint(0, 3))]
            plain, masked = rng.choice([credentials(rng), ("a@b",) * 2, ("redis://db:80/a",) * 2])
            form, comma = rng.choice([("{} ", " "), ("({})\n", ","), ('["{}"]\t', '","')])
            text += form.format(comma.join([*urls, plain]))
            shown += form.format(comma.join([*urls, masked]))
        assert without_passwords(text) == shown, text
        cut = rng.randint(1, len(text))
        assert not set(SECRET) & set(reported_text(text, cut)), (text, cut)


@pytest.mark.parametrize(
    "text", ["x://db:1/a?password=X@Y", "x://a:Xpassword=Y&Z@db", "password=X://Y:Z&X@db"]
)
def test_overlapping_secrets_are_both_masked(text):
    assert not set(SECRET) & set(without_passwords(text))


def test_a_cut_in_the_path_of_a_url_hides_nothing():
    assert reported_text("https://localhost/users/1", 23) == "https://localhost/users"


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    "part",
    [
        *('"s3://a/b",', " s3://a", "s3", "a://b/", "a://b:1/", "://", "a", ":", "@", "://a@b "),
        *("password=' ", "password="),
    ],
)
@pytest.mark.parametrize("mask", [without_passwords, lambda text: reported_text(text, len(text))])
@pytest.mark.parametrize("start", ["://", "s3://"])
def test_the_work_is_linear(start, mask, part):
    def cpu_s(repeats, texts):
        text, began_s = f"{start}{part * repeats} .", time.thread_time()
        for _ in range(texts):
            mask(text)
        return time.thread_time() - began_s

    # The steps of a regular expression cannot be counted. Quadratic work gives a factor of 100.
    assert any(cpu_s(3_000, 1) <= 10 * cpu_s(30, 100) for _ in range(3))
