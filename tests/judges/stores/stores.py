"""For each kind of store: its server, Kagero's settings, and the call of the maker's SDK for each of Kagero's calls."""

import base64
import hashlib
import io
import re
from contextlib import suppress
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlsplit

import boto3
from azure.core.exceptions import ResourceExistsError, ResourceNotFoundError
from azure.core.pipeline import PipelineContext, PipelineRequest
from azure.core.pipeline.transport import HttpRequest
from azure.storage.blob import ContainerClient
from azure.storage.blob._generated.models import BlockLookupList
from azure.storage.blob._shared.authentication import SharedKeyCredentialPolicy
from boto.exception import GSResponseError
from boto.gs.connection import GSConnection
from boto.s3.connection import OrdinaryCallingFormat
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials
from botocore.exceptions import ClientError
from google.auth.transport.requests import AuthorizedSession
from google.cloud.storage import Client
from google.cloud.storage.transfer_manager import XMLMPUContainer, XMLMPUPart
from google.oauth2.credentials import Credentials as Token
from wire import Answer, Request

BUCKET, USER, REGION = "my-bucket", "devstoreaccount1", "us-east-1"
KEY = base64.b64encode(b"only for this test").decode()


def kind_of(request: Request) -> str:
    query = request.query
    if "prefix" in query:
        return "next page" if {"marker", "continuation-token"} & set(query) else "list"
    if "partNumber" in query or "blockid" in query:
        return "part"
    if "uploadId" in query or query.get("comp") == "blocklist":
        return "abort" if request.method == "DELETE" else "complete"
    if "uploads" in query:
        return "begin"
    if "range" in request.headers:
        return "range"
    # Only the check for kept versions may write without a condition.
    if request.method == "PUT" and re.search(r"/checks/[^/]*-deleted$", request.path):
        return "put"
    return {"PUT": "create", "GET": "read", "HEAD": "head", "POST": "delete", "DELETE": "delete"}[request.method]


def key_of(request: Request) -> str:
    return request.path.partition(f"/{BUCKET}/")[2]


def deleted_key(batch: Request) -> str:
    return batch.inner().path.removeprefix(f"/storage/v1/b/{BUCKET}/o/")


@cache
def s3_client(url: str) -> Any:
    config = Config(REGION, retries={"total_max_attempts": 10})  # MinIO listens before it is ready.
    return boto3.client("s3", endpoint_url=url, aws_access_key_id=USER, aws_secret_access_key=KEY, config=config)


class S3:
    """moto, and boto3."""

    scheme, port = "s3", 9001
    command = f"moto_server -H 127.0.0.1 -p {port}"
    server_variables: dict[str, str] = {}
    page_size = "max-keys"
    kinds = {"create", "put", "read", "head", "range", "list", "next page", "delete"}
    kinds |= {"begin", "part", "complete", "abort"}
    # What may differ, and why.
    intended = {"?encoding-type": "only names with control characters need it"}

    def variables(self, url: str) -> dict[str, str]:
        return {
            "AWS_ENDPOINT": url,
            "AWS_ALLOW_HTTP": "true",
            "AWS_REGION": REGION,
            "AWS_ACCESS_KEY_ID": USER,
            "AWS_SECRET_ACCESS_KEY": KEY,
        }

    def create_bucket(self) -> None:
        s3_client(f"http://127.0.0.1:{self.port}").create_bucket(Bucket=BUCKET)

    def forward(self, request: Request) -> Answer:
        return request.send(self.port)

    def authorization(self, request: Request) -> str:
        """What the SDK computes for this very request."""
        named = request.headers["authorization"].partition("SignedHeaders=")[2].split(",")[0].split(";")
        headers = {name: value for name, value in request.headers.items() if name in named or name.startswith("x-amz-")}
        headers["x-amz-content-sha256"] = hashlib.sha256(request.body).hexdigest()
        copy = AWSRequest(request.method, request.url.split("?")[0], headers, params=request.query)
        copy.context["timestamp"] = headers["x-amz-date"]
        signer = S3SigV4Auth(Credentials(USER, KEY), "s3", REGION)
        signature = signer.signature(signer.string_to_sign(copy, signer.canonical_request(copy)), copy)
        signer._inject_signature_to_request(copy, signature)
        return copy.headers["Authorization"]

    def call(self, url: str, request: Request) -> None:
        s3, query, name = s3_client(url), request.query, {"Bucket": BUCKET, "Key": key_of(request)}
        upload = {**name, "UploadId": query.get("uploadId")}
        with suppress(ClientError):  # The recorded answer may be a refusal.
            match kind_of(request):
                case "create":
                    s3.put_object(**name, Body=request.body, IfNoneMatch="*")
                case "put":
                    s3.put_object(**name, Body=request.body)
                case "read":
                    s3.get_object(**name)["Body"].read()
                case "range":
                    s3.get_object(**name, Range=request.headers["range"])["Body"].read()
                case "head":
                    s3.head_object(**name)
                case "list":
                    s3.list_objects_v2(Bucket=BUCKET, Prefix=query["prefix"])
                case "next page":
                    s3.list_objects_v2(
                        Bucket=BUCKET, Prefix=query["prefix"], ContinuationToken=query["continuation-token"]
                    )
                case "delete":
                    # The only call that needs a checksum.
                    assert base64.b64decode(request.headers["content-md5"]) == hashlib.md5(request.body).digest()
                    s3.delete_objects(Bucket=BUCKET, Delete={"Objects": [{"Key": key} for key in request.texts("Key")]})
                case "begin":
                    s3.create_multipart_upload(**name)
                case "part":
                    s3.upload_part(**upload, PartNumber=int(query["partNumber"]), Body=request.body)
                case "complete":
                    parts = [{"PartNumber": number, "ETag": tag} for number, tag in enumerate(request.texts("ETag"), 1)]
                    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
                case "abort":
                    s3.abort_multipart_upload(**upload)


class MinIO(S3):
    """A real store, which checks signatures itself."""

    port = 9002
    command = f"minio server --quiet --address 127.0.0.1:{port} minio"
    server_variables = {
        "MINIO_ROOT_USER": USER,
        "MINIO_ROOT_PASSWORD": KEY,
        "MINIO_UPDATE": "off",
        "MINIO_BROWSER": "off",
    }


class Google(S3):
    """Kagero uses the XML API, which follows S3. Google has no emulator of it, so moto stands in.

    google-cloud-storage uses that API for uploads in parts, and gsutil for single objects. Neither lists with
    `list-type=2`, so listings are compared with boto3. Only deletions use the JSON API, in batches.
    """

    scheme, port = "gs", 9003
    command = f"moto_server -H 127.0.0.1 -p {port}"
    intended = S3.intended | dict.fromkeys(
        ["date", "x-amz-content-sha256"], "gsutil and boto3 sign; a token needs neither"
    )
    intended |= {"inner ?prettyPrint": "a deletion's answer is empty", "mime-version": "Python's `email` adds it"}

    def variables(self, url: str) -> dict[str, str]:
        return {"GOOGLE_BASE_URL": url, "GOOGLE_ALLOW_HTTP": "true", "GOOGLE_BEARER_TOKEN": KEY}

    def forward(self, request: Request) -> Answer:
        headers = {"content-type": "application/octet-stream", **request.headers}
        headers["authorization"] = f"AWS4-HMAC-SHA256 Credential={USER}/20270101/{REGION}/s3/aws4_request"
        if headers.get("x-goog-if-generation-match") == "0":
            headers["if-none-match"] = "*"
        if request.is_batch:
            headers["content-length"] = "0"
            answer = Request("DELETE", f"/{BUCKET}/{quote(deleted_key(request))}", headers, b"").send(self.port)
            part = f"Content-Type: application/http\r\nContent-ID: <response-{request.part()['content-id'][1:]}"
            body = f"--end\r\n{part}\r\n\r\nHTTP/1.1 {answer.status} -\r\nContent-Length: 0\r\n\r\n\r\n--end--\r\n"
            return Answer(200, body.encode(), {"content-type": "multipart/mixed; boundary=end"})
        target = f"{quote(request.path)}?{urlsplit(request.target).query}"
        return replace(request, target=target, headers=headers).send(self.port)

    def authorization(self, request: Request) -> str:
        headers: dict[str, str] = {}
        Token(KEY).apply(headers)
        return headers["authorization"]

    def call(self, url: str, request: Request) -> None:
        gsutil = GSConnection(
            USER, KEY, False, urlsplit(url).port, host="127.0.0.1", calling_format=OrdinaryCallingFormat()
        )
        bucket, key = gsutil.get_bucket(BUCKET, validate=False), key_of(request)
        session, address, upload_id = (
            AuthorizedSession(Token(KEY)),
            f"{url}/{BUCKET}/{quote(key)}",
            request.query.get("uploadId"),
        )
        upload = XMLMPUContainer(address, "part", upload_id=upload_id)
        with suppress(GSResponseError):  # The recorded answer may be a refusal.
            match kind_of(request):
                case "create":
                    bucket.new_key(key).set_contents_from_file(io.BytesIO(request.body), if_generation=0)
                case "put":
                    bucket.new_key(key).set_contents_from_file(io.BytesIO(request.body))
                case "read":
                    bucket.new_key(key).get_contents_as_string()
                case "range":
                    bucket.new_key(key).get_contents_as_string({"Range": request.headers["range"]})
                case "head":
                    bucket.get_key(key)
                case "delete":
                    client = Client("project", Token(KEY), client_options={"api_endpoint": url})
                    with client.batch(raise_exception=False):
                        client.bucket(BUCKET).delete_blob(deleted_key(request))
                case "begin":
                    upload.initiate(session, "application/octet-stream")
                case "part":
                    size, number = Path("part").write_bytes(request.body), int(request.query["partNumber"])
                    XMLMPUPart(address, upload_id, "part", 0, size, number, checksum=None).upload(session)
                case "complete":
                    for number, tag in enumerate(request.texts("ETag"), 1):
                        upload.register_part(number, tag)
                    upload.finalize(session)
                case "abort":
                    upload.cancel(session)
                case _:
                    super().call(url, request)


class Azure:
    """Azurite, and azure-storage-blob."""

    scheme, port = "az", 9004
    command = f"azurite-blob --blobHost 127.0.0.1 --blobPort {port} --inMemoryPersistence"
    command += " --disableTelemetry --skipApiVersionCheck"
    server_variables = {"AZURITE_ACCOUNTS": f"{USER}:{KEY}"}
    page_size = "maxresults"
    kinds = S3.kinds - {"begin", "abort"}
    # Azure has refused this header from another client (redpanda-data/redpanda#30133). object_store spells it with
    # capitals, and its comments tell of Azure's own answers to its batches.
    intended = {"inner x-ms-version": "object_store signs a request in a batch like any other"}

    def variables(self, url: str) -> dict[str, str]:
        return {
            "AZURE_STORAGE_ENDPOINT": f"{url}/{USER}",
            "AZURE_ALLOW_HTTP": "true",
            "AZURE_STORAGE_ACCOUNT_NAME": USER,
            "AZURE_STORAGE_ACCOUNT_KEY": KEY,
        }

    def client(self, url: str, **options: str) -> ContainerClient:
        return ContainerClient(
            f"{url}/{USER}", BUCKET, {"account_name": USER, "account_key": KEY}, retry_total=0, **options
        )

    def create_bucket(self) -> None:
        self.client(f"http://127.0.0.1:{self.port}").create_container()

    def forward(self, request: Request) -> Answer:
        return request.send(self.port)

    def authorization(self, request: Request) -> str:
        # The SDK's signer knows the header Range under this name.
        copy = HttpRequest(request.method, request.url, {**request.headers, "byte_range": request.headers.get("range")})
        SharedKeyCredentialPolicy(USER, KEY).on_request(PipelineRequest(copy, PipelineContext(None)))
        return copy.headers["Authorization"]

    def call(self, url: str, request: Request) -> None:
        # The SDK refuses a version that does not exist.
        container, query = self.client(url, api_version=request.headers["x-ms-version"]), request.query
        blob = container.get_blob_client(key_of(request) or "unused")
        # The SDK's lower layer is used where the upper one always asks for a range, or takes only text as a block's id.
        with suppress(ResourceExistsError, ResourceNotFoundError):
            match kind_of(request):
                case "create":
                    blob.upload_blob(request.body, overwrite=False)
                case "put":
                    blob.upload_blob(request.body, overwrite=True)
                case "read":
                    list(blob._client.blob.download())
                case "range":
                    first, last = map(int, request.headers["range"].removeprefix("bytes=").split("-"))
                    blob.download_blob(first, last - first + 1).readall()
                case "head":
                    blob.get_blob_properties()
                case "list" | "next page":
                    list(next(container.list_blobs(query["prefix"]).by_page(query.get("marker"))))
                case "delete":
                    inner = request.inner()
                    assert inner.headers["authorization"] == self.authorization(inner)
                    container.delete_blobs(key_of(inner), raise_on_any_failure=False)
                case "part":
                    blob._client.block_blob.stage_block(
                        block_id=query["blockid"], content_length=len(request.body), body=request.body
                    )
                case "complete":
                    blob._client.block_blob.commit_block_list(
                        blocks=BlockLookupList(uncommitted=request.texts("Uncommitted"))
                    )


Store = S3 | Azure
