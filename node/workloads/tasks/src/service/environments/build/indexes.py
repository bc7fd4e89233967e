"""Points the installers to the provider's mirror and proxy. The mirror replaces PyPI, never an index of the project."""

import concurrent.futures
import configparser
import html
import json
import os
import re
import ssl
import urllib.parse
import urllib.request

from common import CONDA, SETTINGS, read, say, write

PYPI = "https://pypi.org/simple"
MIRROR = None
OWN = set(SETTINGS["own_variables"])
UNTRANSLATED = ["pre", "no-binary", "only-binary", "prefer-binary", "require-hashes", "no-deps", "requirement"]


def uv_settings_file():
    return os.path.join(os.environ["XDG_CONFIG_HOME"], "uv", "uv.toml")


def own_pip_settings():
    """The options of pip that the task sets, in its variables or in the file that it names."""
    files = configparser.RawConfigParser()
    if "PIP_CONFIG_FILE" in OWN:
        files.read_string(read(os.environ["PIP_CONFIG_FILE"]))

    options = {option for section in ["global", "install"] if section in files for option in files[section]}
    options.update(name[len("PIP_") :] for name in OWN if name.startswith("PIP_"))
    return {option.lower().replace("_", "-") for option in options}


def only_for_pip():
    """The task's options of pip that decide what is installed, and that uv does not get."""
    return sorted(own_pip_settings() & set(UNTRANSLATED))


def names_uv_index(project):
    return bool(re.search(r"index|find-links", project.uv_settings())) or bool({"UV_INDEX", "UV_DEFAULT_INDEX"} & OWN)


def configure(tool, project):
    """Gives uv and Poetry the settings that pip has."""
    global MIRROR
    # The region's mirror comes in variables, which would override the index in the task's own file.
    has_own_default = "UV_CONFIG_FILE" in OWN and re.search(r"^\s*(index-url|default) *=", project.uv_settings(), re.M)
    if has_own_default or "index-url" in own_pip_settings():
        for name in {"PIP_INDEX_URL", "UV_DEFAULT_INDEX", "UV_INDEX_URL"} - OWN:
            os.environ.pop(name, None)

    files = configparser.RawConfigParser()
    files.read(["/etc/xdg/pip/pip.conf", "/etc/pip.conf"])
    files.read_string(read(os.environ.get("PIP_CONFIG_FILE", "")))

    def of_pip(option):
        stored = files.get("install", option, fallback=files.get("global", option, fallback=""))
        return os.environ.get("PIP_" + option.upper().replace("-", "_"), stored).split()

    for option, variable, separator in [
        ("extra-index-url", "UV_EXTRA_INDEX_URL", " "),
        ("trusted-host", "UV_INSECURE_HOST", " "),
        ("find-links", "UV_FIND_LINKS", ","),
        ("constraint", "UV_CONSTRAINT", " "),
        ("no-index", "PIP_NO_INDEX", ""),
        ("client-cert", "SSL_CLIENT_CERT", ""),
        ("proxy", "http_proxy", ""),
        ("proxy", "https_proxy", ""),
    ]:
        if of_pip(option) and variable.upper() not in os.environ:
            os.environ.setdefault(variable, separator.join(of_pip(option)))

    if of_pip("cert") and "cert" in own_pip_settings():
        os.environ["SSL_CERT_FILE"] = " ".join(of_pip("cert"))

    of_uv = os.environ.get("UV_DEFAULT_INDEX") or os.environ.get("UV_INDEX_URL")
    MIRROR = of_uv or "".join(of_pip("index-url")) or None
    # A variable would override the project's settings, whereas a user's file yields to them.
    if not {"UV_DEFAULT_INDEX", "UV_INDEX_URL"} & OWN and not {"UV_NO_CONFIG", "UV_CONFIG_FILE"} & set(os.environ):
        os.environ.pop("UV_DEFAULT_INDEX", None)
        os.environ.pop("UV_INDEX_URL", None)
    if MIRROR:
        os.makedirs(os.path.dirname(uv_settings_file()), exist_ok=True)
        write(uv_settings_file(), "index-url = %s\n" % json.dumps(MIRROR))

    # pip takes the best version of all indexes. uv prefers the user's, so that a public package cannot replace theirs.
    if tool != "uv" and not names_uv_index(project):
        os.environ.setdefault("UV_INDEX_STRATEGY", "unsafe-best-match")

    # conda and Poetry would otherwise trust only their own authorities.
    if "SSL_CERT_FILE" in os.environ and (tool == "poetry" or os.path.basename(CONDA) == "conda"):
        os.environ.setdefault("REQUESTS_CA_BUNDLE", os.environ["SSL_CERT_FILE"])

    os.environ.setdefault("UV_HTTP_TIMEOUT", "300")
    os.environ.update(UV_LINK_MODE="copy", PIP_DISABLE_PIP_VERSION_CHECK="1", PIP_ROOT_USER_ACTION="ignore")


def yield_to_requirements(texts):
    """Unlike pip, uv prefers its settings to the index that a requirements file names."""
    if MIRROR and any(re.search(r"^\s*(-i|--index-url)\b", text, re.M) for text in texts):
        os.environ.pop("UV_DEFAULT_INDEX", None)
        os.remove(uv_settings_file())


def mirror_lock(path):
    """Replaces PyPI's addresses in a uv.lock with the mirror's. The versions and hashes stay, and uv checks them."""
    source = 'registry = "%s"' % PYPI
    lock = read(path)
    # A project that names PyPI itself expects that name in its lock.
    is_named = PYPI in read(os.path.join(os.path.dirname(path), "pyproject.toml"))
    if not MIRROR or MIRROR.rstrip("/") == PYPI or source not in lock:
        return

    url = urllib.parse.urlsplit(MIRROR)
    mirror = url._replace(netloc=url.netloc.rpartition("@")[2]).geturl()
    opener = opener_for(url, mirror)
    say("fetching the files of uv.lock from " + mirror)

    def mirrored(package):
        name = re.search(r'^name = "(.*)"\n(?:.*\n)?source = \{ %s' % re.escape(source), package, re.M)
        files = files_of(opener, "%s/%s/" % (mirror.rstrip("/"), name.group(1))) if name else {}
        return re.sub(r'(?<=url = ")[^"]*', lambda old: files.get(file_name(old.group()), old.group()), package)

    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        lock = "[[package]]".join(pool.map(mirrored, lock.split("[[package]]")))
    write(path, lock if is_named else lock.replace(source, "registry = " + json.dumps(mirror)))


def opener_for(url, mirror):
    passwords = urllib.request.HTTPPasswordMgrWithPriorAuth()
    if url.username:
        login = [urllib.parse.unquote(part or "") for part in (url.username, url.password)]
        passwords.add_password(None, mirror, *login, is_authenticated=True)

    context = ssl.create_default_context()
    if url.hostname in [host.split(":")[0] for host in os.environ.get("UV_INSECURE_HOST", "").split()]:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE

    handlers = [urllib.request.HTTPBasicAuthHandler(passwords), urllib.request.HTTPSHandler(context=context)]
    return urllib.request.build_opener(*handlers)


def file_name(url):
    return urllib.parse.unquote(url.rpartition("/")[2])


def files_of(opener, page):
    """Maps the names of a package's files to their addresses. Files that the mirror lacks keep PyPI's."""
    for _ in range(3):
        try:
            with opener.open(urllib.request.Request(page, headers={"Accept": "text/html"}), timeout=60) as response:
                links = re.findall(r"""href=["']([^"'#]+)""", response.read().decode(errors="replace"))
                urls = [urllib.parse.urljoin(response.geturl(), html.unescape(link)) for link in links]
            return {file_name(url): url for url in urls}
        except OSError as error:
            failure = error

    say("warning: cannot read %s: %s" % (page, failure))
    return {}
