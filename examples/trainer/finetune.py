"""Fine-tunes a causal language model with Transformers' Trainer, in full or with LoRA.

It takes the options below and all of TrainingArguments. It resumes from the newest checkpoint in --output_dir, saves
one at SIGTERM, and writes the finished model or adapter to tuned/. For several chips, start it with torchrun.
"""

import json
import signal
import sys
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import torch
from transformers import (
    AutoModelForCausalLM,
    AutoTokenizer,
    HfArgumentParser,
    Trainer,
    TrainerCallback,
    TrainingArguments,
    set_seed,
)
from transformers.trainer_utils import get_last_checkpoint, rotate_checkpoints

# With this exit code, Causeway knows that the program saved its state and did not crash.
EXIT_INTERRUPTED = 75
CHECKPOINTS_KEPT = 2
# The loss skips tokens with this label.
IGNORED_LABEL = -100


@dataclass
class Options:
    model: str = field(default="model", metadata={"help": "The folder of the base model."})
    corpus: str = field(default="corpus", metadata={"help": 'A folder of *.jsonl files; each line has a "text".'})
    max_length: int = field(default=1024, metadata={"help": "Longer texts are cut to this many tokens."})
    lora_rank: int = field(default=0, metadata={"help": "Train LoRA adapters of this rank; 0 trains all weights."})


class Corpus:
    """The texts of a folder of JSON Lines files. They are read in place, and only their positions are in memory."""

    def __init__(self, folder: Path) -> None:
        self.positions: list[tuple[Path, int]] = []
        for path in sorted(folder.rglob("*.jsonl")):
            offset = 0
            with path.open("rb") as file:
                for line in file:
                    if line.strip():
                        self.positions.append((path, offset))
                    offset += len(line)

        if not self.positions:
            sys.exit(f"{folder} has no *.jsonl file with a text")

    def __len__(self) -> int:
        return len(self.positions)

    def __getitem__(self, index: int) -> dict[str, str]:
        path, offset = self.positions[index]
        with path.open("rb") as file:
            file.seek(offset)
            return {"text": json.loads(file.readline())["text"]}


class Preemptible(TrainerCallback):  # type: ignore[misc, unused-ignore]
    """Saves and stops after SIGTERM, and deletes old checkpoints on every server."""

    def __init__(self) -> None:
        self.is_signalled = False
        signal.signal(signal.SIGTERM, self.on_sigterm)

    def on_sigterm(self, *_: object) -> None:
        self.is_signalled = True

    def on_step_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        # The signal reaches the processes at different moments, but all must save the same step.
        signalled = torch.tensor(float(self.is_signalled), device=args.device)
        if torch.distributed.is_initialized():
            torch.distributed.all_reduce(signalled)

        if signalled.item() > 0:
            control.should_save = True
            control.should_training_stop = True

    def on_save(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        # Each server has its own folder, and Trainer's --save_total_limit would clean only the first server's.
        if state.is_local_process_zero:
            rotate_checkpoints(args.output_dir, save_total_limit=CHECKPOINTS_KEPT)


def load_model(options: Options, is_bf16: bool) -> Any:
    if not options.lora_rank:
        # The optimizer needs weights in full precision; --bf16 still computes in half precision.
        return AutoModelForCausalLM.from_pretrained(options.model, dtype=torch.float32)

    from peft import LoraConfig, get_peft_model

    base = AutoModelForCausalLM.from_pretrained(options.model, dtype=torch.bfloat16 if is_bf16 else torch.float32)
    lora = LoraConfig(
        task_type="CAUSAL_LM", r=options.lora_rank, lora_alpha=2 * options.lora_rank, target_modules="all-linear"
    )
    return get_peft_model(base, lora)


def main() -> None:
    options, arguments = HfArgumentParser([Options, TrainingArguments]).parse_args_into_dataclasses()
    # The collator needs the texts, which the model itself does not take.
    arguments.remove_unused_columns = False
    set_seed(arguments.seed)

    tokenizer = AutoTokenizer.from_pretrained(options.model)
    tokenizer.pad_token = tokenizer.pad_token or tokenizer.eos_token

    def collate(rows: list[dict[str, str]]) -> Any:
        texts = [row["text"] + tokenizer.eos_token for row in rows]
        batch = tokenizer(texts, padding=True, truncation=True, max_length=options.max_length, return_tensors="pt")
        batch["labels"] = batch["input_ids"].masked_fill(batch["attention_mask"] == 0, IGNORED_LABEL)
        return batch

    trainer = Trainer(
        model=load_model(options, arguments.bf16),
        args=arguments,
        train_dataset=Corpus(Path(options.corpus)),
        data_collator=collate,
        processing_class=tokenizer,
        callbacks=[Preemptible()],
    )

    # In every run but the first, Causeway has restored this folder on each server.
    Path(arguments.output_dir).mkdir(parents=True, exist_ok=True)
    checkpoint = get_last_checkpoint(arguments.output_dir)
    if trainer.is_world_process_zero():
        print(f"starting from {checkpoint or 'the base model'}")
    trainer.train(resume_from_checkpoint=checkpoint)

    # torchrun stops all processes when one fails, so none may exit before the checkpoint is written.
    trainer.accelerator.wait_for_everyone()
    if trainer.state.global_step < trainer.state.max_steps:
        sys.exit(EXIT_INTERRUPTED)

    trainer.save_model("tuned")


if __name__ == "__main__":
    main()
