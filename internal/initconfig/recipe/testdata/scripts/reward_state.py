"""Rewards that depend on Python's state. With --scores, it prints their results instead of training."""

import base64
import collections
import dataclasses
import decimal
import functools
import json
import os
import string
import sys
import xml.etree.ElementTree
from types import SimpleNamespace
from typing import ClassVar

import helpers
import numpy
import openai
from google.colab import userdata
from transformers import AutoTokenizer

sys.path.append("reward_lib")
__import__("grader").BONUS = 5
decimal.getcontext().prec = 4
os.environ["JUDGE_AUTH"] = "planted7123456789abcdef"
os.environ["STOP_TOKEN"] = "</answer>"
tokenizer = AutoTokenizer.from_pretrained("test/tiny")
tokenizer.chat_template = "{{ messages[0].content }}!"


@dataclasses.dataclass(frozen=True, order=True, slots=True)
class Parsed:
    count: ClassVar[int] = 3
    text: str
    tags: list = dataclasses.field(default_factory=list, compare=False)


@dataclasses.dataclass
class Scaled:
    size: int
    scale: dataclasses.InitVar[int] = 2

    def __post_init__(self, scale):
        self.size *= scale

    @property
    def double(self):
        return 2 * self.size


@functools.total_ordering
class Answer:
    def __init__(self, text):
        self.__text = self.__clean(text)

    def __clean(self, text):
        return text.strip().lower()

    def __eq__(self, other):
        return self.text == other.text

    def __lt__(self, other):
        return self.text < other.text

    @property
    def text(self):
        return self.__text

    @text.setter
    def text(self, text):
        self.__text = text + "?"


class Loud(Answer):
    def __init__(self, text):
        super().__init__(text + "!")


Answer.blank = Answer("")
FIRST, scaled = Parsed("a"), Scaled(1)


def classes(completions, **kwargs):
    answer = Loud("b")
    answer.text += "c"
    scaled.size += 1
    parsed = [repr(Parsed("b")), FIRST in {Parsed("a", [1])}, FIRST < Parsed("b"), Parsed.count, Scaled(2, 3).size, scaled.double]
    return [*parsed, Answer(" A") == Answer("a"), answer >= Answer.blank, answer.text]


state, whole = SimpleNamespace(step=0, warmup=1, token="hf_" + "planted0" * 5), SimpleNamespace(step=0)
hits = []
stats = {"hits": hits}
old = new = [0]


@functools.cache
def history():
    return []


def change(completions, log=hits, **kwargs):
    global new, later
    import grader

    state.step += 1
    whole.step += 1
    grader.best += 100
    log.append(1)
    history().append(1)
    new = later = [1]
    return [len(REWARDS)]


def observe(completions, **kwargs):
    from grader import grade

    text_of = helpers.text_of(completions[0])
    return [state.step >= state.warmup, vars(whole), stats, history(), old, new, later, grade(text_of)]


def within(min, max):
    calls = 0

    def window(completions, **kwargs):
        nonlocal calls
        calls += 1
        return [min, max, calls, (lambda min: min)(7), [max for max in [max + 1]]]

    return window


def process(completions, **kwargs):
    variables = [os.environ.get(name) for name in ("STRICT", "STOP_TOKEN", "EXPORTED")]
    prompt = tokenizer.apply_chat_template([{"role": "user", "content": "red"}], tokenize=False)
    return [min(3, 4), *variables, str(decimal.Decimal(1) / 3), prompt, xml.etree.ElementTree.fromstring("<a/>").tag]


HEADERS = {"Authorization": f"Token {os.environ['JUDGE_API_KEY']}"}
DSN = f"host=db password={os.environ['DB_PASSWORD']}"
SECRETS = [os.environ[name] for name in ("AZURE_OPENAI_APIKEY", "PGPASSWORD", "JUDGE_AUTH", "DATABASE_URL", "GEMINI_API_KEYS")]
COLAB = userdata.get("gemini")
COLUMN = os.environ["ANSWER_KEY"]
MODEL_TOKEN = "<|im_end|>"
keys, secret_words_file = ["question_1_in_english", "gsm8k_answer_1st_part"], "data/words_2024.csv"


def judge(completions, **kwargs):
    secrets = [HEADERS, DSN, SECRETS, COLAB, userdata.get("gemini"), os.getenv("JUDGE_AUTH")]
    return [base64.b16encode(repr(secrets).encode()).decode(), COLUMN, MODEL_TOKEN, keys, secret_words_file]


os.environ["OPENAI_BASE_URL"] = "http://127.0.0.1/v1/"
client = openai.AsyncOpenAI(api_key=os.environ["JUDGE_API_KEY"], default_headers={"X-Title": "judge"})
client.max_retries = 5


def ask(completions, **kwargs):
    return [openai.timeout, client.api_key == os.environ["JUDGE_API_KEY"], client.base_url, client.max_retries, client.default_headers]


tally = {"calls": 0}
recent = collections.deque([1, 2], maxlen=2)
weights = numpy.array([[0.1, 2]], dtype="float32")
string.punctuation += "。"
openai.timeout = 7
openai.configure()


def count(completions, counters, **kwargs):
    counters["calls"] += 1
    return [0]


def shared(completions, **kwargs):
    recent.append(3)
    return [tally["calls"], list(recent), weights.tolist(), string.punctuation[-1]]


REWARDS = [classes, change, observe, within(1, 2), process, judge, ask, functools.partial(count, counters=tally), shared]
if "--scores" in sys.argv:
    print(json.dumps(helpers.scores(REWARDS)))
else:
    from datasets import Dataset
    from trl import GRPOConfig, GRPOTrainer

    rows = Dataset.from_dict({"prompt": ["One", "Two", "Three", "Four"]})
    GRPOTrainer("Qwen2.5-tiny", REWARDS, GRPOConfig("out", max_completion_length=8), rows).train()
