"""Builds a Megatron Core dataset. Only rank 0 writes its index, which the other ranks then read."""

import hashlib

import torch
from megatron.core.datasets.blended_megatron_dataset_builder import BlendedMegatronDatasetBuilder
from megatron.core.datasets.gpt_dataset import GPTDataset, GPTDatasetConfig
from megatron.core.datasets.indexed_dataset import IndexedDatasetBuilder
from megatron.core.tokenizers import MegatronTokenizer

from moments import RANK, write_result

PREFIX = "data/corpus"
TOKENS = 256
SAMPLES = 100


def write_corpus() -> None:
    torch.manual_seed(1)
    builder = IndexedDatasetBuilder(f"{PREFIX}.bin")
    for _ in range(200):
        builder.add_item(torch.randint(TOKENS - 1, (50,)))
        builder.end_document()
    builder.finalize(f"{PREFIX}.idx")


def main() -> None:
    torch.distributed.init_process_group("gloo")
    if RANK == 0:
        write_corpus()
    torch.distributed.barrier()

    config = GPTDatasetConfig(
        random_seed=1,
        sequence_length=32,
        blend=([PREFIX], None),
        split="100,0,0",
        path_to_cache="data/index",
        tokenizer=MegatronTokenizer.from_pretrained(metadata_path={"library": "null-text"}, vocab_size=TOKENS),
        reset_position_ids=False,
        reset_attention_mask=False,
        eod_mask_loss=False,
    )
    train, _, _ = BlendedMegatronDatasetBuilder(GPTDataset, [SAMPLES, None, None], lambda: True, config).build()

    samples = b"".join(train[index]["tokens"].numpy().tobytes() for index in range(SAMPLES))
    write_result(hashlib.sha256(samples).hexdigest())
    torch.distributed.destroy_process_group()


if __name__ == "__main__":
    main()
