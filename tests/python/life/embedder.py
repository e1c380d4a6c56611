"""The model that Milvus's embedding functions call, with the API of Text Embeddings Inference."""

import hashlib
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from pymilvus import Function, FunctionType

DIM = 16
PORT = 18080


def embed(text: str) -> list[float]:
    return [float(byte) for byte in hashlib.sha256(text.encode()).digest()[:DIM]]


def describe_function(batch_rows: int = 64) -> Function:
    params = {"provider": "TEI", "endpoint": f"http://127.0.0.1:{PORT}", "max_client_batch_size": batch_rows}
    return Function("embed", FunctionType.TEXTEMBEDDING, ["text"], ["embedding"], params=params)


def start() -> None:
    threading.Thread(target=ThreadingHTTPServer(("127.0.0.1", PORT), Handler).serve_forever, daemon=True).start()


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response_only(200)
        self.end_headers()
        self.wfile.write(json.dumps([embed(text) for text in request["inputs"]]).encode())
