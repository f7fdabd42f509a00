"""The web application of ``raftmon serve``: its routes, and the handlers behind them.

Stored runs are only read. Besides them, it has pages for a run's linearization, for a live run, and for the cluster
that ``raftmon step --serve`` has stopped. Only the last two can change something.
"""

from __future__ import annotations

import contextlib
import hashlib
import hmac
import os
import subprocess
import tempfile
import threading
from collections.abc import Awaitable, Callable
from functools import partial
from importlib.resources import files
from itertools import islice
from pathlib import Path
from typing import Any
from urllib.parse import quote

import orjson
from starlette.applications import Starlette
from starlette.background import BackgroundTask
from starlette.concurrency import run_in_threadpool
from starlette.middleware import Middleware
from starlette.middleware.base import BaseHTTPMiddleware
from starlette.requests import Request
from starlette.responses import FileResponse, HTMLResponse, JSONResponse, PlainTextResponse, RedirectResponse, Response
from starlette.routing import Route
from starlette.types import ASGIApp

from raftmon.driver.analysis.exports.archive import pack
from raftmon.driver.analysis.exports.tables import RunRows
from raftmon.driver.analysis.report.inspection import build_inspection
from raftmon.driver.analysis.report.message_list import pack_messages
from raftmon.driver.analysis.report.operation_traces import trace_operations
from raftmon.driver.analysis.report.report import describe_run, render_report
from raftmon.driver.analysis.report.templates import render
from raftmon.driver.escaping import is_web_address
from raftmon.driver.quantities import duration_s
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.replay import options_of
from raftmon.driver.storage.damage import DamageGuard
from raftmon.driver.storage.index import select_runs, verdict_of
from raftmon.driver.storage.private_data import has_programs, is_private
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.repetition import read_repetition
from raftmon.driver.storage.run_folder import MARK, SCENE, TYPED, RunFolder, check_name
from raftmon.driver.tools.serve import pages
from raftmon.driver.tools.serve.live_controls import control
from raftmon.driver.tools.serve.live_state import read_cluster, read_story
from raftmon.driver.tools.serve.page_cache import PageCache
from raftmon.driver.tools.serve.query import ask, campaigns, explorations, sweep_rows
from raftmon.driver.tools.serve.two_runs import render_two_runs
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.process.python_child import end_with_parent, module_command
from raftmon.setup.util.numeric_order import sort_numerically
from raftmon.setup.util.shell_commands import format_command

_HEADERS = {
    "Content-Security-Policy": "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self' data:; "
    "connect-src 'self'; frame-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cache-Control": "no-store",
}
REPORT_HEADERS = {
    "Content-Security-Policy": "sandbox allow-scripts; default-src 'none'; style-src 'unsafe-inline'; "
    "script-src 'unsafe-inline'; img-src data:",
    "Cross-Origin-Opener-Policy": "unsafe-none",
}
"""The policy of report.html, which another person may have written. Its styles and scripts are inside, and it requests
nothing.

``sandbox`` gives it an origin of its own, so that its scripts can neither read another page of this server nor open
one. Browsers refuse to show a sandboxed page that has a policy for openers.
"""


class Access(BaseHTTPMiddleware):
    """Admits requests with the token: once in the address, from where it becomes a cookie, and then in the cookie.

    A request for another host name is refused, because another site could let a name resolve to this machine.

    Cookies are not separated by port, so the cookie's name depends on the token. Its value is a digest, because a token
    may have characters that are invalid in cookies. It is *lax*, because a *strict* one is not sent after a click on a
    link in a chat. Changes are POSTs of JSON, which no other site can send.
    """

    def __init__(self, app: ASGIApp, token: str, hosts: tuple[str, ...]) -> None:
        super().__init__(app)
        self._token = token
        self._hosts = hosts
        self._cookie_value = hashlib.sha256(token.encode()).hexdigest()
        self._cookie = f"raftmon-{self._cookie_value[:8]}"

    async def dispatch(self, request: Request, call_next: Callable[[Request], Awaitable[Response]]) -> Response:
        """Refuse the request, or process it and add the common headers."""
        host = request.headers.get("host", "")
        origin = request.headers.get("origin")
        is_mutating = request.method not in ("GET", "HEAD")
        name, _, port = host.rpartition(":")
        host_name = name if port.isdecimal() else host  # port 80 is left out
        if host_name not in self._hosts:
            return PlainTextResponse("raftmon serve: this host name is not served here", 421)

        # The first visit has the token in its address, and exchanges it for a cookie.
        token = request.query_params.get("token", "")
        if hmac.compare_digest(token.encode(), self._token.encode()) and request.method == "GET":
            url_without_token = request.url.remove_query_params("token")
            response: Response = RedirectResponse(
                url_without_token.path + (f"?{url_without_token.query}" if url_without_token.query else ""), 303
            )
            response.set_cookie(self._cookie, self._cookie_value, httponly=True, samesite="lax")
            return response

        if not hmac.compare_digest(request.cookies.get(self._cookie, "").encode(), self._cookie_value.encode()):
            why = "raftmon serve: open the address that the command printed; it contains the token"
            return PlainTextResponse(why, 403)
        # Programs send no origin. Sandboxed pages send "null", and are refused.
        is_own_origin = origin in (None, f"{request.url.scheme}://{host}")
        if is_mutating and not is_own_origin:
            return PlainTextResponse("raftmon serve: only its own pages may change something", 403)

        response = await call_next(request)
        for name, value in _HEADERS.items():
            response.headers.setdefault(name, value)
        return response


LIVE_HEADERS = {
    "Content-Security-Policy": "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; "
    "img-src data:; connect-src 'self'; form-action 'none'; base-uri 'none'; frame-ancestors 'none'"
}


def newest_live(runs: list[dict[str, Any]]) -> str | None:
    """Return ``NAME/TIME`` of the newest live run, or None. ``runs`` are rows of ``select_runs``, the oldest first."""
    return next((pages.run_name(run) for run in reversed(runs) if run["verdict"] == "live"), None)


def render_messages_page(recording: Recording) -> str:
    """Return the report's message inspector with a field for filter expressions.

    The stored report cannot have that field, because it is sandboxed and must not reach this server.
    """
    story = build_inspection(recording)
    is_valid = verdict_of(recording.results) == "valid"
    return render("analysis/report/web/messages.html", run=recording.folder.title, story=story, is_valid=is_valid)


def live_page(recording: Recording) -> str:
    """Return the page of a live run, which then loads its data."""
    title = recording.folder.title
    return render(
        "tools/serve/web/live.html", run=title, address=f"/run/{quote(title)}", heading=describe_run(recording)
    )


_MAX_COMMAND_LENGTH = 500  # letters of a command


def step_page(recording: Recording) -> str:
    """Return the page of a session, which then loads its data."""
    return render("analysis/report/web/step.html", run=recording.folder.title)


def scene(recording: Recording) -> bytes:
    """Return JSON for the page of ``raftmon step``: whether it is ``live``, and the cluster's state (``scene``)."""
    folder = recording.folder
    try:
        scene_json = (folder.path / SCENE).read_bytes()
    except FileNotFoundError:
        scene_json = b"null"
    if folder.is_live:
        with contextlib.suppress(OSError):  # the session sees by this time that a page is open
            os.utime(folder.path / TYPED, follow_symlinks=False)
    return b'{"live":%s,"scene":%s}' % (orjson.dumps(folder.is_live), scene_json)


def send_command(recording: Recording, asked: Any) -> None:
    """Send the text of ``{"command": "step"}`` to the session. Raises InputError if invalid, or if no session runs."""
    folder = recording.folder
    command = asked.get("command") if isinstance(asked, dict) else None
    if not isinstance(command, str) or not command.strip() or len(command) > _MAX_COMMAND_LENGTH or "\n" in command:
        raise InputError("a command is one line of text, such as step")
    if not folder.is_live or not (folder.path / TYPED).exists():
        raise InputError("this session is over: see its report")
    # The session reads its commands from this file.
    with (folder.path / TYPED).open("ab") as file:
        file.write(command.strip().encode() + b"\n")


_CHECK_S = 20
_LONGEST_S = 120.0
_CHECK_LOCK = threading.Lock()


def linearization_page(recording: Recording) -> str:
    """Return the page with a run's linearization. Raises InputError if there is none, or if the check takes 120 s."""
    folder = recording.folder
    with _CHECK_LOCK, tempfile.TemporaryDirectory(prefix="raftmon-serve-") as scratch:
        target = Path(scratch) / "page.html"
        command = module_command(
            "raftmon.driver.cli", "check", str(folder.path), "--html", str(target), "--timeout", str(_CHECK_S)
        )
        try:
            process = subprocess.run(
                command, capture_output=True, text=True, timeout=_LONGEST_S, check=False, preexec_fn=end_with_parent
            )
        except subprocess.TimeoutExpired as error:
            check = format_command("raftmon", "check", folder.path)
            raise InputError(f"the check took longer than {_LONGEST_S:g} s: run {check}") from error

        if not target.is_file():
            reason = " ".join(process.stderr.split())[-400:] or f"raftmon check ended with {process.returncode}"
            raise InputError(f"there is no linearization to draw: {reason}")
        return target.read_text(encoding="utf-8")


_FILES_WITHOUT_COMMANDS = ("nodes/", "history.", "messages.", "monitor", "packets.")
_MAX_FILES = 500
_SHOWN_TYPES = {".log": "text/plain", ".svg": "image/svg+xml"}
_TYPES = {".css": "text/css", ".js": "text/javascript"}


def application(
    store: Path,
    token: str,
    hosts: tuple[str, ...] = ("127.0.0.1", "localhost"),
    on_presence: Callable[[], None] = lambda: None,
) -> Starlette:
    """Return the web application with the store's pages, which require the token.

    ``on_presence`` is called when a browser opens one of these pages, and every minute while the page stays open.
    """
    handlers = _Pages(store)
    run_at = "/run/{name}/{time}"
    return Starlette(
        routes=[
            Route("/", handlers.runs),
            Route("/compare", handlers.compare),
            Route("/web/{name}", handlers.web),
            Route("/presence", lambda _request: Response(status_code=204, background=BackgroundTask(on_presence))),
            Route("/live", handlers.newest),
            Route("/campaigns", handlers.campaigns),
            Route("/campaign/{name}", handlers.campaign),
            Route(f"{run_at}/live", handlers.make_get_handler(live_page, headers=LIVE_HEADERS)),
            Route(f"{run_at}/state", handlers.make_get_handler(read_story, media_type="application/json")),
            Route(f"{run_at}/cluster", handlers.make_get_handler(read_cluster, media_type="application/json")),
            Route(f"{run_at}/control", handlers.make_post_handler(control), methods=["POST"]),
            Route(f"{run_at}/step", handlers.make_get_handler(step_page, headers=LIVE_HEADERS)),
            Route(f"{run_at}/scene", handlers.make_get_handler(scene, media_type="application/json")),
            Route(f"{run_at}/typed", handlers.make_post_handler(send_command), methods=["POST"]),
            Route(f"{run_at}/messages", handlers.messages),
            Route(f"{run_at}/messages.json", handlers.filter_messages),
            Route(f"{run_at}/trace/{{index:int}}", handlers.trace),
            Route(f"{run_at}/report", handlers.report),
            Route(f"{run_at}/linearization", handlers.linearization),
            Route(f"{run_at}/linearization.html", handlers.framed_linearization),
            Route(f"{run_at}/zip", handlers.one_zip),
            Route(f"{run_at}/file/{{inside:path}}", handlers.file),
            Route(f"{run_at}/nodes/{{inside:path}}", partial(handlers.file, prefix="nodes/")),  # the report's links
            Route(f"{run_at}/files", handlers.list_files),
            Route(run_at, handlers.run),
        ],
        middleware=[Middleware(Access, token=token, hosts=hosts)],
        exception_handlers={InputError: handlers.error_page, RaftmonError: handlers.error_page},
    )


class _Pages:
    """The handlers of the addresses. Starlette calls those that are not ``async`` in threads."""

    def __init__(self, store: Path) -> None:
        self._store = store
        self._cache = PageCache()

    def runs(self, request: Request) -> Response:
        """List the newest runs that match the filter ``where``. An invalid filter is reported above all runs."""
        where = request.query_params.get("where", "").strip()
        error = None
        try:
            rows = select_runs(self._store, where or None)
        except InputError as invalid_filter:
            error = str(invalid_filter)
            rows = select_runs(self._store)
        return HTMLResponse(pages.render_run_list(rows, where, error))

    def run(self, request: Request) -> Response:
        """Show a run's report, or the result of the query in the parameter ``sql``."""
        if request.query_params.get("sql"):
            return self.list_files(request)
        return _render_run_page("run.html", self._open(request), framed="report")

    def linearization(self, request: Request) -> Response:
        """Show a run's linearization below the links to its other pages."""
        return _render_run_page("run.html", self._open(request), framed="linearization.html")

    def framed_linearization(self, request: Request) -> Response:
        """Send the content of that page's frame. No page of the store may be framed, so an error is plain text."""
        try:
            return HTMLResponse(self._cache.recall(linearization_page, self._open(request)), headers=REPORT_HEADERS)
        except InputError as error:
            return PlainTextResponse(str(error), 404, headers=REPORT_HEADERS)

    def list_files(self, request: Request) -> Response:
        """Show a run's files, with the result of the query in the parameter ``sql``, if there is one."""
        recording = self._open(request)
        sql = request.query_params.get("sql", "").strip()
        answer = error = None
        if sql:
            try:
                answer = ask(RunRows(recording), sql)
            except InputError as invalid_query:
                error = str(invalid_query)

        scenario = recording.results.scenario
        sources = filter(is_web_address, scenario.sources if scenario else ())
        return _render_run_page(
            "files.html",
            recording,
            command=_format_run_command(recording),
            repetition=read_repetition(recording.config),
            sources=sources,
            sql=sql,
            answer=answer,
            error=error,
        )

    def newest(self, _request: Request) -> Response:
        runs = select_runs(self._store)
        name = newest_live(runs)
        if name is None:
            page = render("tools/serve/web/nothing_live.html", newest=pages.run_name(runs[-1]) if runs else None)
            return HTMLResponse(page, 404, headers={"Refresh": "2"})
        return RedirectResponse(f"/run/{quote(name)}/{'step' if name.startswith('step-') else 'live'}", 303)

    def make_get_handler(
        self, make: Callable[[Recording], str | bytes], **settings: Any
    ) -> Callable[[Request], Response]:
        """Return a handler that responds with what ``make`` returns for the run, by default a page."""
        return lambda request: Response(make(self._open(request)), **{"media_type": "text/html", **settings})

    def make_post_handler(self, do: Callable[[Recording, Any], Any]) -> Callable[[Request], Any]:
        """Return a handler that executes a request of JSON. Forms of other sites cannot send this type."""

        async def handle(request: Request) -> Response:
            if request.headers.get("content-type", "").split(";")[0] != "application/json":
                return JSONResponse({"error": "send application/json"}, 415)
            try:
                body = orjson.loads(await request.body())
                return JSONResponse({"result": await run_in_threadpool(do, self._open(request), body)})
            except orjson.JSONDecodeError:
                return JSONResponse({"error": "the body is not JSON"}, 400)
            except RaftmonError as error:
                return JSONResponse({"error": str(error)}, 400)

        return handle

    def messages(self, request: Request) -> Response:
        """Show a run's messages, with a field for filters."""
        return HTMLResponse(self._cache.recall(render_messages_page, self._open(request)), headers=LIVE_HEADERS)

    def filter_messages(self, request: Request) -> Response:
        """Send the packed messages that match the filter ``where``, or the error in that filter.

        A live run sends an excerpt: the messages around the second ``at``, or else the newest.
        """
        where = request.query_params.get("where", "").strip()
        try:
            moments = [duration_s(at, "at") for at in request.query_params.getlist("at")]
            recording = self._open(request)
            live = recording.folder.is_live
            return JSONResponse(pack_messages(recording, recording.zero_ns, moments, where=where, live=live))
        except InputError as error:
            return JSONResponse({"error": str(error)}, 400)

    def trace(self, request: Request) -> Response:
        """Send the trace of an operation."""
        recording = self._open(request)
        index = request.path_params["index"]
        traces = trace_operations(recording, [index], recording.zero_ns)
        if index not in traces:
            raise InputError(f"this run has no operation {index}")
        return JSONResponse(traces[index])

    def report(self, request: Request) -> Response:
        """Send a run's report. Render one if it has none, as a passed test, or if an old one may be private."""
        recording = self._open(request)
        folder = recording.folder
        path = folder.path / "report.html"
        if not path.is_file() or path.is_symlink() or is_private(recording):
            with _CHECK_LOCK:
                return HTMLResponse(self._cache.recall(render_report, recording), headers=REPORT_HEADERS)
        return FileResponse(path, media_type="text/html", headers=REPORT_HEADERS)

    def file(self, request: Request, prefix: str = "") -> Response:
        """Send a file of a run: a log or a picture to be shown in the sandbox, and any other as a download."""
        recording = self._open(request)
        folder = recording.folder
        inside = prefix + request.path_params["inside"]
        if inside not in dict(_list_files(recording)):
            raise InputError("this run has no such file")
        if media_type := _SHOWN_TYPES.get(Path(inside).suffix):
            return FileResponse(folder.path / inside, media_type=media_type, headers=REPORT_HEADERS)
        return FileResponse(folder.path / inside, media_type="application/octet-stream", filename=Path(inside).name)

    def one_zip(self, request: Request) -> Response:
        """Send the run as a zip file, which is deleted after the response."""
        recording = self._open(request)
        folder = recording.folder
        scratch = tempfile.TemporaryDirectory(prefix="raftmon-serve-")
        target = Path(scratch.name) / f"{folder.path.parent.name}-{folder.path.name}.zip"
        pack(folder, target)
        return FileResponse(target, filename=target.name, background=BackgroundTask(scratch.cleanup))

    def compare(self, request: Request) -> Response:
        """Show the settings and results of two runs side by side."""
        names = request.query_params.getlist("run")
        if len(names) != 2:
            raise InputError(f"{len(names)} runs are ticked: tick two to see them side by side")
        return HTMLResponse(render_two_runs(*(_find_run(self._store, name) for name in names)))

    def web(self, request: Request) -> Response:
        """Send one of the pages' style sheets or scripts."""
        name = request.path_params["name"]
        media_type = _TYPES.get(Path(name).suffix)
        package = "raftmon.driver.analysis.report" if name == "report.css" else "raftmon.driver.tools.serve"
        resource = files(package).joinpath("web").joinpath(name)
        if media_type is None or not resource.is_file():
            raise InputError("there is no such file")
        return Response(resource.read_bytes(), media_type=media_type)

    def error_page(self, _request: Request, error: Exception) -> Response:
        page = render("tools/serve/web/store.html", title="not found", error=str(error))
        return HTMLResponse(page, 404 if isinstance(error, InputError) else 500)

    def campaigns(self, _request: Request) -> Response:
        return HTMLResponse(pages.campaigns_page(campaigns(self._store)))

    def campaign(self, request: Request) -> Response:
        """Show the sweep or exploration that the address names."""
        name = request.path_params["name"]
        kind = next((entry.kind for entry in campaigns(self._store) if entry.name == name), None)
        if kind is None:
            raise InputError(f"{name!r} is neither a sweep nor an exploration of this store")
        if kind == "sweep":
            return HTMLResponse(pages.sweep_page(name, *sweep_rows(self._store / name), self._store))
        return HTMLResponse(pages.exploration_page(name, explorations(self._store / name)))

    def _open(self, request: Request) -> Recording:
        return _find_run(self._store, f"{request.path_params['name']}/{request.path_params['time']}")


def _render_run_page(template: str, recording: Recording, **data: Any) -> Response:
    folder = recording.folder
    sizes = dict(_list_files(recording))
    return HTMLResponse(
        render(f"tools/serve/web/{template}", title=folder.title, files=sizes, live=folder.is_live, **data)
    )


def _find_run(store: Path, text: str) -> Recording:
    """Return the run ``NAME/TIME``. Raises InputError if it is missing, or if a path leads out of the store."""
    parts = text.split("/")
    if len(parts) != 2:
        raise InputError(f"{text!r} is not a run of this store")
    for part in parts:
        check_name(part)
    folder = RunFolder(store / parts[0] / parts[1])
    if not folder.is_run:
        raise InputError(f"{text!r} is not a run of this store")
    if (link := folder.outward_link) is not None:
        raise InputError(f"{link.name} of this run is a symbolic link out of its folder, which raftmon does not follow")
    return Recording(folder)


def _list_files(recording: Recording) -> list[tuple[str, int]]:
    """Return (path inside, size) of the run's regular files."""
    folder = recording.folder
    paths = (path for path in sort_numerically(folder.path.rglob("*")) if path.is_file() and not path.is_symlink())
    sizes = ((str(path.relative_to(folder.path)), path.stat().st_size) for path in paths if path.name != MARK)
    if has_programs(recording):
        sizes = (row for row in sizes if row[0].startswith(_FILES_WITHOUT_COMMANDS))
    return list(islice(sizes, _MAX_FILES))


def _format_run_command(recording: Recording) -> str:
    """Return the command that repeats a run. Empty if ``raftmon run`` cannot do that."""
    if recording.is_attached or read_repetition(recording.config):
        return ""
    if not (has_programs(recording) or recording.settings.rule_options):
        with contextlib.suppress(InputError), DamageGuard("the run's command"):
            return format_command("raftmon", "run", *options_of(RunConfig.from_settings(recording.settings)))
    return "raftmon run --replay with this run's folder"
