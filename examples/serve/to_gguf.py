"""Converts SmolLM2 to llama.cpp's format, without PyTorch. Usage: to_gguf.py FOLDER FILE"""

import json
import sys
from pathlib import Path

import gguf
import numpy as np

folder = Path(sys.argv[1])
config, tokenizer, settings = (
    json.loads((folder / f"{name}.json").read_bytes()) for name in ("config", "tokenizer", "tokenizer_config")
)
layers, heads, kv_heads = config["num_hidden_layers"], config["num_attention_heads"], config["num_key_value_heads"]

writer = gguf.GGUFWriter(sys.argv[2], "llama")
writer.add_block_count(layers)
writer.add_context_length(config["max_position_embeddings"])
writer.add_embedding_length(config["hidden_size"])
writer.add_feed_forward_length(config["intermediate_size"])
writer.add_head_count(heads)
writer.add_head_count_kv(kv_heads)
writer.add_rope_freq_base(config["rope_theta"])
writer.add_layer_norm_rms_eps(config["rms_norm_eps"])

tokens = sorted(tokenizer["model"]["vocab"], key=tokenizer["model"]["vocab"].get)
special = {token["content"] for token in tokenizer["added_tokens"]}
writer.add_tokenizer_model("gpt2")
writer.add_tokenizer_pre("smollm")
writer.add_token_list(tokens)
writer.add_token_types([gguf.TokenType.CONTROL if token in special else gguf.TokenType.NORMAL for token in tokens])
writer.add_token_merges([pair if isinstance(pair, str) else " ".join(pair) for pair in tokenizer["model"]["merges"]])
writer.add_bos_token_id(config["bos_token_id"])
writer.add_eos_token_id(config["eos_token_id"])
writer.add_add_bos_token(False)
writer.add_chat_template(settings["chat_template"])

# A safetensors file is the length of a JSON header, the header, and the data.
content = np.memmap(folder / "model.safetensors", mode="r")
start = 8 + int.from_bytes(bytes(content[:8]), "little")
tensors = json.loads(bytes(content[8:start]))
tensors.pop("__metadata__", None)
names = gguf.get_tensor_name_map(gguf.MODEL_ARCH.LLAMA, layers)
for name, tensor in tensors.items():
    if tensor["dtype"] != "BF16":
        sys.exit(f"{name} is {tensor['dtype']}; expected BF16")
    first, last = tensor["data_offsets"]
    bits = np.array(content[start + first : start + last]).view("<u2").astype("<u4") << 16
    values = bits.view("<f4").reshape(tensor["shape"])
    # llama.cpp interleaves the two rotary halves of each head.
    if rotated := heads if "q_proj" in name else kv_heads if "k_proj" in name else 0:
        values = values[np.arange(len(values)).reshape(rotated, 2, -1).transpose(0, 2, 1).ravel()]
    writer.add_tensor(
        names.get_name(name, try_suffixes=[".weight"]), values.astype("<f2" if values.ndim == 2 else "<f4")
    )

writer.write_header_to_file()
writer.write_kv_data_to_file()
writer.write_tensors_to_file()
writer.close()
