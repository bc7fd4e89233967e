"""The official `openai` client, unchanged."""

import openai
from common import URL, new_key, up


def fails(kind, call):
    try:
        call()
    except kind:
        return
    raise AssertionError(f"no {kind}")


def client(key):
    return openai.OpenAI(base_url=f"{URL}/openai/v1", api_key=key, max_retries=0)


def chat(client, model="org/m", **options):
    return client.chat.completions.create(model=model, messages=[{"role": "user", "content": "hi"}], **options)


up("m", "model: org/m, replicas: 1")
app, limited = client(new_key("m", "app")), client(new_key("m", "limited", "--requests-per-minute", "1"))
assert [model.id for model in app.models.list()] == [app.models.retrieve("org/m").id] == ["org/m"]
assert chat(app).choices[0].message.content == "hello"
assert "".join(chunk.choices[0].delta.content for chunk in chat(app, stream=True)) == "lalala"
assert list(chat(app, stream=True, stream_options={"include_usage": True}))[-1].usage.total_tokens == 16
assert app.completions.create(model="org/m", prompt="hi").choices[0].text == "hello"
assert app.embeddings.create(model="org/m", input="hi").data[0].embedding == [0.5]
fails(openai.AuthenticationError, lambda: chat(client("wrong")))
fails(openai.NotFoundError, lambda: chat(app, "other"))
fails(openai.BadRequestError, lambda: chat(app, extra_body={"status": 400}))
fails(openai.APIError, lambda: list(chat(app, stream=True, extra_body={"drop_later": True, "hold": 0.2})))
chat(limited)
fails(openai.RateLimitError, lambda: chat(limited))
