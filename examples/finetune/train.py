"""Fine-tunes the last block of the GPT-2 model in model/ on facts.txt, and resumes from checkpoints/ if it can."""

import argparse
import json
import signal
import sys
from pathlib import Path

import torch
from transformers import AutoTokenizer, GPT2LMHeadModel

CHECKPOINT = Path("checkpoints/state.pt")


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--steps", type=int, required=True)
    steps: int = parser.parse_args().steps

    torch.manual_seed(0)
    tokenizer = AutoTokenizer.from_pretrained("model")
    tokenizer.pad_token = tokenizer.eos_token
    model = GPT2LMHeadModel.from_pretrained("model").requires_grad_(False)
    block = model.transformer.h[-1].requires_grad_(True)
    optimizer = torch.optim.AdamW(block.parameters(), lr=3e-4)
    batch = tokenizer(Path("facts.txt").read_text().splitlines(), padding=True, return_tensors="pt")
    labels = batch["input_ids"].masked_fill(batch["attention_mask"] == 0, -100)

    losses: list[float] = []
    if CHECKPOINT.exists():
        state = torch.load(CHECKPOINT)
        block.load_state_dict(state["block"])
        optimizer.load_state_dict(state["optimizer"])
        losses = state["losses"]
    first_step = len(losses)
    print(f"starting after step {first_step}", flush=True)

    signals: list[int] = []
    signal.signal(signal.SIGTERM, lambda number, _: signals.append(number))
    while len(losses) < steps:
        loss = model(**batch, labels=labels).loss
        optimizer.zero_grad()
        loss.backward()
        optimizer.step()
        losses.append(loss.item())
        print(f"step {len(losses)}: loss {losses[-1]:.4f}", flush=True)
        if signals or len(losses) % 10 == 0:
            # Written elsewhere and renamed, so that the checkpoint folder never has half a file.
            torch.save(
                {"block": block.state_dict(), "optimizer": optimizer.state_dict(), "losses": losses}, "state.tmp"
            )
            CHECKPOINT.parent.mkdir(exist_ok=True)
            Path("state.tmp").replace(CHECKPOINT)
        if signals:
            sys.exit(128 + signals[0])

    model.save_pretrained("tuned")
    tokenizer.save_pretrained("tuned")
    Path("metrics.json").write_text(json.dumps({"resumed_after": first_step, "losses": losses}))


if __name__ == "__main__":
    main()
