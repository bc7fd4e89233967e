"""Asks the model with OpenAI's client, which reads OPENAI_BASE_URL and OPENAI_API_KEY. Usage: ask.py COUNT"""

import sys

from openai import OpenAI

client = OpenAI(max_retries=0)
for _ in range(int(sys.argv[1])):
    question = [{"role": "user", "content": "What is the capital of France?"}]
    stream = client.chat.completions.create(model="smol", messages=question, temperature=0, max_tokens=10, stream=True)
    answer = "".join(chunk.choices[0].delta.content or "" for chunk in stream if chunk.choices)
    print(f"replica {stream.response.headers['x-causeway-replica'][-8:]}: {answer}")
    if "Paris" not in answer:
        sys.exit("expected Paris")
