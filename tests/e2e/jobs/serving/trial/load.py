"""Calls a service again and again, with the official clients and without their retries."""

import itertools
import threading
import time
from collections import Counter

import anthropic
import openai

TOKENS = 2
TIMEOUT = 60


def is_last(event):
    if hasattr(event, "choices"):
        return any(choice.finish_reason for choice in event.choices)
    return event.type == "message_stop"


class Load:
    def __init__(self, url, model, key, threads, pause, fields=None):
        self.options = {"model": model, "extra_body": fields}
        self.openai = openai.OpenAI(base_url=f"{url}/openai/v1", api_key=key, max_retries=0, timeout=TIMEOUT)
        self.anthropic = anthropic.Anthropic(base_url=f"{url}/openai", api_key=key, max_retries=0, timeout=TIMEOUT)
        self.prompts = itertools.count()
        self.lock = threading.Lock()
        self.counts = Counter()
        self.slowest = 0
        self.errors = []
        # The tasks of the replicas that the trial has killed or frozen.
        self.killed = set()
        self.stopped = threading.Event()
        self.threads = [threading.Thread(target=self.call, args=(pause,), daemon=True) for _ in range(threads)]
        for thread in self.threads:
            thread.start()

    def chat(self, messages):
        assert self.openai.chat.completions.create(**self.options, messages=messages, max_tokens=TOKENS).choices

    def chat_stream(self, messages):
        return self.openai.chat.completions.create(**self.options, messages=messages, max_tokens=TOKENS, stream=True)

    def response(self, messages):
        assert self.openai.responses.create(**self.options, input=messages, max_output_tokens=TOKENS).id

    def message(self, messages):
        assert self.anthropic.messages.create(**self.options, messages=messages, max_tokens=TOKENS).usage

    def message_stream(self, messages):
        return self.anthropic.messages.create(**self.options, messages=messages, max_tokens=TOKENS, stream=True)

    def call_once(self, request):
        stream = None
        try:
            stream = request([{"role": "user", "content": str(next(self.prompts))}])
            assert stream is None or [event for event in stream if is_last(event)], "the stream is incomplete"
        except Exception as error:  # noqa: BLE001 (whatever a client raises is a failed request)
            if stream and stream.response.headers["x-causeway-replica"] in self.killed:
                return "cut"
            self.errors.append(f"{time.strftime('%X')} {request.__name__}: {error!r}")
            return "failed"
        return "served"

    def call(self, pause):
        for request in itertools.cycle([self.chat, self.chat_stream, self.response, self.message, self.message_stream]):
            began = time.monotonic()
            outcome = self.call_once(request)
            with self.lock:
                self.counts[outcome] += 1
                self.slowest = max(self.slowest, time.monotonic() - began)
            if self.stopped.wait(pause):
                return

    def take(self):
        """The outcomes and the longest request since the last call."""
        with self.lock:
            taken = self.counts, self.slowest
            self.counts = Counter()
            self.slowest = 0
        return taken

    def stop(self):
        self.stopped.set()
        for thread in self.threads:
            thread.join()
