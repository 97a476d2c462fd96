// The NCCL of a mock machine with one node. It moves no data between ranks, but takes the GPU memory that NCCL 2.29.7
// takes under NCCL_RUNTIME_CONNECT=0. It counts each end of each connection, without the planner's formulas.
#include <stdlib.h>
#include <string.h>

#include "../nccl/table.h"

int mockCharge(size_t bytes);
void mockRefund(size_t bytes);

enum { CUDA_ERROR = 1, MAX_RANKS = 64, SEND = 0, RECV = 1, COLLECTIVES = 0, PEERS = 1, KIB = 1 << 10, MIB_BYTES = 1 << 20 };

typedef struct {
  int ranks, rank, channels, peerChannels, failed;
  size_t taken;
  char connected[2][2][MAX_RANKS]; // by use, direction and peer
} comm_t;

static size_t setting(const char *name, size_t fallback) { return getenv(name) == NULL ? fallback : strtoul(getenv(name), NULL, 0); }

// take makes count allocations, each of whole pages.
static void take(comm_t *c, int count, size_t bytes) {
  const size_t page = 2 * MIB_BYTES;
  bytes = count * ((bytes + page - 1) / page * page);
  if (mockCharge(bytes)) {
    c->taken += bytes;
  } else {
    c->failed = 1;
  }
}

// connectPeer allocates this rank's end of a connection on each channel, once. Over Ampere's NVLink, the sender holds the Simple FIFO.
static void connectPeer(comm_t *c, int use, int direction, int peer, int channels) {
  if (peer == c->rank || c->connected[use][direction][peer]) return;
  c->connected[use][direction][peer] = 1;
  size_t bytes = 4 * KIB;
  if (direction == RECV) bytes += 512 * KIB + 4800 * KIB; // LL and LL128
  if (direction == (LINKS > 0 && MAJOR == 8 ? SEND : RECV)) bytes += setting("NCCL_BUFFSIZE", 4 * MIB_BYTES);
  take(c, channels, bytes);
}

static ncclResult_t result(comm_t *c) { return c->failed ? CUDA_ERROR : 0; }

// loadKernels takes the code, and the growth of each resident thread's stack beyond CUDA's 1,024 bytes, once per process.
static void loadKernels(comm_t *c) {
  static _Atomic int loaded;
  if (loaded++) return;
  size_t stacks = (size_t)SMS * 2048 * ((MAJOR == 9 ? 1968 : 1512) - 1024), page = 2 * MIB_BYTES;
  c->failed = !mockCharge((MAJOR == 9 ? 93 : 42) * MIB_BYTES + (stacks + page - 1) / page * page);
}

ncclResult_t ncclCommInitRankConfig(ncclComm_t *comm, int ranks, ncclUniqueId id, int rank, ncclConfig_t *config) {
  comm_t *c = *comm = calloc(1, sizeof *c);
  c->ranks = ranks;
  c->rank = rank;
  loadKernels(c);
  // As in NCCL's logs: 24 channels on A100s and H100s, and 16 with the 8 links of their export models.
  c->channels = LINKS >= 12 ? 24 : LINKS > 0 ? 16 : 4;
  if (c->channels > setting("NCCL_MAX_NCHANNELS", 64)) c->channels = setting("NCCL_MAX_NCHANNELS", 64);
  if (c->channels < setting("NCCL_MIN_NCHANNELS", 1)) c->channels = setting("NCCL_MIN_NCHANNELS", 1);
  for (c->peerChannels = 1; c->peerChannels < c->channels;) c->peerChannels *= 2;
  take(c, 3 * c->peerChannels + 2, 1); // the tables of the channels and of the communicator
  connectPeer(c, COLLECTIVES, SEND, (rank + 1) % ranks, c->channels); // the ring
  connectPeer(c, COLLECTIVES, RECV, (rank + ranks - 1) % ranks, c->channels);
  for (int peer = rank - 1; peer <= rank + 1; peer++) { // the tree, which is a chain within a node
    if (peer < 0 || peer == ranks) continue;
    connectPeer(c, COLLECTIVES, SEND, peer, c->channels);
    connectPeer(c, COLLECTIVES, RECV, peer, c->channels);
  }
  take(c, 1, (size_t)c->peerChannels * 16 * (LINKS > 0 ? 512 : 128) * KIB); // the network proxy
  if (MAJOR == 9 && LINKS > 0 && setting("NCCL_NVLS_ENABLE", 2) != 0) {
    take(c, 16 + 1, 1);
    take(c, 1, 16 * 2 * 8 * setting("NCCL_NVLS_CHUNKSIZE", 128 * KIB) * ranks);
  }
  return result(c);
}

static ncclResult_t transfer(comm_t *c, int direction, int peer) {
  connectPeer(c, PEERS, direction, peer, LINKS > 0 ? c->peerChannels : 2);
  return result(c);
}
ncclResult_t ncclSend(const void *send, size_t count, int type, int peer, ncclComm_t comm, void *stream) {
  return transfer(comm, SEND, peer);
}
ncclResult_t ncclRecv(void *recv, size_t count, int type, int peer, ncclComm_t comm, void *stream) {
  return transfer(comm, RECV, peer);
}

// sizeOf returns the bytes of a collective whose result the host compares, or 0 for a large one.
static size_t sizeOf(size_t count, int type) {
  static const size_t sizes[] = {1, 1, 4, 4, 8, 8, 2, 4, 8, 2};
  return count > 4096 ? 0 : count * sizes[type];
}

// All ranks seem to send what this one does.
ncclResult_t ncclAllGather(const void *send, void *recv, size_t count, int type, ncclComm_t comm, void *stream) {
  size_t bytes = sizeOf(count, type);
  for (int r = 0; r < ((comm_t *)comm)->ranks; r++) memmove((char *)recv + r * bytes, send, bytes);
  return 0;
}
// All sums are zero, so the ranks agree.
ncclResult_t ncclAllReduce(const void *send, void *recv, size_t count, int type, int op, ncclComm_t comm, void *stream) {
  memset(recv, 0, sizeOf(count, type));
  return 0;
}
ncclResult_t ncclReduceScatter(const void *send, void *recv, size_t count, int type, int op, ncclComm_t comm, void *stream) {
  return 0;
}
ncclResult_t ncclReduce(const void *send, void *recv, size_t count, int type, int op, int root, ncclComm_t comm, void *stream) {
  return 0;
}
ncclResult_t ncclBroadcast(const void *send, void *recv, size_t count, int type, int root, ncclComm_t comm, void *stream) {
  return 0;
}
ncclResult_t ncclGetVersion(int *version) {
  *version = 22907;
  return 0;
}
ncclResult_t ncclGetUniqueId(ncclUniqueId *id) { return 0; }
ncclResult_t ncclCommFinalize(ncclComm_t comm) { return 0; }
ncclResult_t ncclCommDestroy(ncclComm_t comm) {
  mockRefund(((comm_t *)comm)->taken);
  free(comm);
  return 0;
}
ncclResult_t ncclCommAbort(ncclComm_t comm) { return ncclCommDestroy(comm); }
const char *ncclGetErrorString(ncclResult_t r) { return "unhandled cuda error"; }
const char *ncclGetLastError(ncclComm_t comm) { return "Cuda failure 2 'out of memory'"; }
ncclResult_t ncclCommGetAsyncError(ncclComm_t comm, ncclResult_t *error) {
  *error = result(comm);
  return 0;
}
ncclResult_t ncclGroupStart(void) { return 0; }
ncclResult_t ncclGroupEnd(void) { return 0; }
