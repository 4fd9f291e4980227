# /// script
# dependencies = ["gguf==0.19.0", "huggingface-hub>=1,<3", "safetensors>=0.6,<1"]
# ///
"""Download one of the small models of `make campaign`, and write it in the format of llama.cpp.

    uv run --script scripts/fetch_small_model.py small.gguf

The name of the file chooses the model. The converter of llama.cpp is not used, because it needs PyTorch.
"""

from __future__ import annotations

import json
import sys
from importlib import import_module
from pathlib import Path
from typing import Any, Final

MODELS: Final = {
    "small.gguf": ("HuggingFaceTB/SmolLM2-135M-Instruct", "12fd25f77366fa6b3b4b768ec3050bf629380bac"),
    "promises.gguf": ("HuggingFaceTB/SmolLM2-1.7B-Instruct", "31b70e2e869a7173562077fd711b654946d38674"),
}
"""The repository and the revision of each model, by the name of the file to write."""

# These packages are only in the script's own environment, where the type checkers do not look.
gguf, hub, numpy, safetensors = map(import_module, ("gguf", "huggingface_hub", "numpy", "safetensors"))


def download(target: Path, name: str) -> bytes:
    """Return one file of the model that ``target`` names."""
    repository, revision = MODELS[target.name]
    return Path(hub.hf_hub_download(repository, name, revision=revision)).read_bytes()


def add_tokenizer(writer: Any, target: Path) -> None:
    """Write the vocabulary and the template for chats."""
    tokenizer = json.loads(download(target, "tokenizer.json"))
    vocabulary, special = tokenizer["model"]["vocab"], {token["content"] for token in tokenizer["added_tokens"]}
    tokens = sorted(vocabulary, key=vocabulary.get)
    writer.add_tokenizer_model("gpt2")
    writer.add_tokenizer_pre("smollm")
    writer.add_token_list(tokens)
    writer.add_token_types([gguf.TokenType.CONTROL if token in special else gguf.TokenType.NORMAL for token in tokens])
    writer.add_token_merges(tokenizer["model"]["merges"])
    writer.add_chat_template(json.loads(download(target, "tokenizer_config.json"))["chat_template"])


def add_weights(writer: Any, target: Path, config: dict[str, Any]) -> None:
    """Write the weights, with 8 bits for each number of a matrix."""
    names = gguf.get_tensor_name_map(gguf.MODEL_ARCH.LLAMA, config["num_hidden_layers"])
    head_size, small = config["hidden_size"] // config["num_attention_heads"], gguf.GGMLQuantizationType.Q8_0
    for name, tensor in safetensors.deserialize(download(target, "model.safetensors")):
        bits = numpy.frombuffer(tensor["data"], "uint16").astype("uint32") << 16  # a bfloat16 is half a float32
        weights = bits.view("float32").reshape(tensor["shape"])
        if "q_proj" in name or "k_proj" in name:  # llama.cpp interleaves the two halves of each head
            weights = weights.reshape(-1, 2, head_size // 2, weights.shape[1]).swapaxes(1, 2).reshape(weights.shape)
        new_name = names.get_name(name, try_suffixes=(".weight",))
        if weights.ndim == 1:
            writer.add_tensor(new_name, weights)
        else:
            writer.add_tensor(new_name, gguf.quantize(weights, small), raw_dtype=small)


def main(target: Path) -> None:
    """Write the model. The file gets its name only when it is complete."""
    config, partial = json.loads(download(target, "config.json")), target.with_suffix(".part")
    writer = gguf.GGUFWriter(partial, "llama")
    writer.add_block_count(config["num_hidden_layers"])
    writer.add_context_length(config["max_position_embeddings"])
    writer.add_embedding_length(config["hidden_size"])
    writer.add_feed_forward_length(config["intermediate_size"])
    writer.add_head_count(config["num_attention_heads"])
    writer.add_head_count_kv(config["num_key_value_heads"])
    writer.add_rope_freq_base(config["rope_theta"])
    writer.add_layer_norm_rms_eps(config["rms_norm_eps"])
    writer.add_bos_token_id(config["bos_token_id"])
    writer.add_eos_token_id(config["eos_token_id"])
    add_tokenizer(writer, target)
    add_weights(writer, target, config)
    writer.write_header_to_file()
    writer.write_kv_data_to_file()
    writer.write_tensors_to_file()
    writer.close()
    partial.replace(target)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
