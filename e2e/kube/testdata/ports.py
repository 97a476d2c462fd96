"""Calls Ray's APIs on each HOST:PORT, and prints those that answer. A token is read from TOKEN."""

import http.client
import os
import sys
from concurrent.futures import ThreadPoolExecutor

import grpc

# One read-only call for each kind of server.
METHODS = {
    "gcs": "/ray.rpc.InternalKVGcsService/InternalKVKeys",
    "raylet": "/ray.rpc.NodeManagerService/GetSystemConfig",
    "object-manager": "/ray.rpc.ObjectManagerService/Pull",
    "worker": "/ray.rpc.CoreWorkerService/NumPendingTasks",
    "agent-grpc": "/ray.rpc.ReporterService/HealthCheck",
    "client": "/ray.rpc.RayletDriver/ClusterInfo",
}
PATHS = {"dashboard": ("GET", "/api/jobs/"), "agent": ("GET", "/logs/"), "runtime-env": ("POST", "/get_runtime_envs_info")}
HEADERS = {"authorization": "Bearer " + os.environ["TOKEN"]} if os.environ.get("TOKEN") else {}
CLOSED = (grpc.StatusCode.UNAUTHENTICATED, grpc.StatusCode.UNIMPLEMENTED, grpc.StatusCode.UNAVAILABLE)


def answering(address: str) -> list[str]:
    names = []
    with grpc.insecure_channel(address) as channel:
        for name, method in METHODS.items():
            try:
                channel.unary_unary(method)(b"", metadata=list(HEADERS.items()), timeout=20)
            except grpc.RpcError as error:
                if error.code() in CLOSED or error.code() == grpc.StatusCode.DEADLINE_EXCEEDED:
                    continue
            names.append(name)
    for name, (verb, path) in PATHS.items():
        connection = http.client.HTTPConnection(address, timeout=20)
        try:
            connection.request(verb, path, headers=HEADERS)
            response = connection.getresponse()
            is_metrics = "version=0.0.4" in response.getheader("Content-Type", "")  # Prometheus answers on any path
            if response.status == 200:
                names.append("metrics" if is_metrics else name)
        except (OSError, http.client.HTTPException):
            pass
    return [f"{name} {address}" for name in dict.fromkeys(names)]


with ThreadPoolExecutor(8) as pool:
    for lines in pool.map(answering, sys.argv[1:]):
        sys.stdout.writelines(line + "\n" for line in lines)
