// Times llama.cpp's decoding of a batch of sequences, and prints one JSON object. Like llama-batched-bench,
// it feeds random tokens and does not sample.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "llama.h"

static void require(int ok, const char *what) {
  if (ok) return;
  fprintf(stderr, "llama.cpp could not %s\n", what);
  exit(1);
}

// decode computes positions [from, to) of the first `seqs` sequences, and the logits of each one's last position.
static void decode(struct llama_context *ctx, struct llama_batch_ext *batch, int seqs, llama_pos from, llama_pos to) {
  const int vocab = llama_vocab_n_tokens(llama_model_get_vocab(llama_get_model(ctx)));
  llama_batch_ext_clear(batch);
  for (int seq = 0; seq < seqs; seq++) {
    for (llama_pos pos = from; pos < to; pos++) {
      const int32_t i = llama_batch_ext_add_token(batch, seq, rand() % vocab);
      require(i >= 0 && llama_batch_ext_set_pos(batch, i, &pos), "add a token to the batch");
      llama_batch_ext_set_output_logits(batch, i, pos == to - 1);
    }
  }
  require(llama_process(ctx, LLAMA_PROCESS_TYPE_DECODE, batch) == 0, "decode the batch");
  llama_synchronize(ctx);
}

int main(int argc, char **argv) {
  llama_backend_init();
  if (argc == 2 && strcmp(argv[1], "--features") == 0) {
    puts(llama_print_system_info());
    return 0;
  }
  if (argc != 9) {
    fputs("usage: decode MODEL THREADS SEQUENCES PROMPT_TOKENS STEPS f16|f32 FLASH_ATTENTION UNIFIED_CACHE\n", stderr);
    return 2;
  }
  const int seqs = atoi(argv[3]), prompt = atoi(argv[4]), steps = atoi(argv[5]);
  struct llama_context_params p = llama_context_default_params();
  p.n_threads = p.n_threads_batch = atoi(argv[2]);
  p.type_k = p.type_v = strcmp(argv[6], "f32") == 0 ? GGML_TYPE_F32 : GGML_TYPE_F16;
  p.flash_attn_type = atoi(argv[7]) ? LLAMA_FLASH_ATTN_TYPE_ENABLED : LLAMA_FLASH_ATTN_TYPE_DISABLED;
  p.kv_unified = atoi(argv[8]);
  p.n_seq_max = seqs;
  p.n_ctx = p.kv_unified ? prompt + seqs * steps + seqs : seqs * (prompt + steps);

  struct llama_model *model = llama_model_load_from_file(argv[1], llama_model_default_params());
  require(model != NULL, "load the model");
  struct llama_context *ctx = llama_init_from_model(model, p);
  require(ctx != NULL, "create a context");
  struct llama_batch_ext *batch = llama_batch_ext_init(ctx);

  // The prompt is computed once. A unified cache shares it, and otherwise each sequence gets its own copy.
  // The untimed step of the prompt's last token makes the copies and builds the graph.
  decode(ctx, batch, 1, 0, prompt - 1);
  for (int seq = 1; seq < seqs; seq++) llama_memory_seq_cp(llama_get_memory(ctx), 0, seq, -1, -1);
  decode(ctx, batch, seqs, prompt - 1, prompt);

  const int64_t start = llama_time_us();
  for (llama_pos pos = prompt; pos < prompt + steps; pos++) decode(ctx, batch, seqs, pos, pos + 1);
  printf("{\"seconds\": %f}\n", (llama_time_us() - start) / 1e6);
  return 0;
}
