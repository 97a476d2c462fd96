# KubeRay 1.4 sends no token. This proxy lets it read a job's status, and start the one
# job whose digest is in GOFSDP_JOB_DIGEST. It forwards nothing else to Ray.
import copy
import hashlib
import http.client
import http.server
import json
import os
import re
import signal
import sys
import threading
import time
from typing import Any

PORT, RAY_PORT = map(int, sys.argv[1:])
JOB_ID = r"\w[\w.-]{0,127}"
STATUS = ("status", "message", "error_type", "start_time", "end_time")
EDITED = "the RayJob's entrypoint or runtime environment was edited; render it again, or render it with --token-auth"
lock = threading.Lock()
started = refused = ""


def ask_ray(method: str, path: str, body: Any = None) -> tuple[int, bytes]:
    headers = {"Authorization": "Bearer " + os.environ["RAY_AUTH_TOKEN"], "Content-Type": "application/json"}
    connection = http.client.HTTPConnection("127.0.0.1", RAY_PORT, timeout=30)
    try:
        connection.request(method, path, body and json.dumps(body), headers)
        response = connection.getresponse()
        return response.status, response.read()
    except OSError:
        return 502, b""
    finally:
        connection.close()


class Handler(http.server.BaseHTTPRequestHandler):
    timeout = 30

    def do_GET(self) -> None:
        match = re.fullmatch(f"/api/jobs/({JOB_ID})", self.path, re.ASCII)
        if not match:
            return self.send_error(403)
        code, body = ask_ray("GET", self.path)
        if code == 404 and match[1] == refused:
            return self.reply({"status": "FAILED", "message": EDITED})
        if code != 200:
            return self.send_error(code)
        job = json.loads(body)
        if match[1] != started:  # the other lines quote the job's log
            job["message"] = (job.get("message") or "").partition("\n")[0]
        self.reply({key: job.get(key) for key in STATUS})

    def do_POST(self) -> None:
        global started, refused
        size = int(self.headers.get("Content-Length", 0))
        if self.path != "/api/jobs/" or not 0 < size < 1 << 20:
            return self.send_error(403)
        job = json.loads(self.rfile.read(size))
        job_id = job.pop("submission_id", "")
        if not re.fullmatch(JOB_ID, job_id, re.ASCII):
            return self.send_error(403)
        checked = copy.deepcopy(job)
        checked.get("runtime_env", {}).get("env_vars", {}).pop("GOFSDP_MANIFEST_DIGEST", None)
        text = json.dumps(checked, sort_keys=True, separators=(",", ":"), ensure_ascii=False)
        if hashlib.sha256(text.encode()).hexdigest() != os.environ["GOFSDP_JOB_DIGEST"]:
            refused = job_id
            return self.send_error(403)
        with lock:
            started = started or job_id
        if job_id != started:
            return self.send_error(403)
        code, _ = ask_ray("POST", self.path, {**job, "submission_id": job_id})
        if code != 200:
            return self.send_error(code)
        self.reply({"job_id": job_id})

    def reply(self, value: Any) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(value).encode())

    def log_request(self, *_: Any) -> None:
        pass


signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
threading.Thread(target=http.server.ThreadingHTTPServer(("", PORT), Handler).serve_forever, daemon=True).start()
signal.sigwait([signal.SIGTERM])
while ask_ray("GET", "/api/version")[0] != 502:  # KubeRay must still see how an evicted job ends
    time.sleep(1)
