# SPDX-License-Identifier: MIT
# Real identity providers on loopback. Each is a child process with the same person, whose password is PASSWORD.
# `scripts/install-deps apps` installs them.

import json
import sys
import textwrap

from cryptography.hazmat.primitives import serialization

from .piko import listening
from .ports import free_port
from .process import Process
from .tokens import rsa_key
from .usage import eventually

CLIENT, SECRET, PASSWORD = "piko", "a secret/of the client: with 32 bytes or more", "correct horse battery staple"

CANAILLE = textwrap.dedent("""
    import json, sys
    from canaille import create_app
    from canaille.app import models
    from canaille.backends import Backend
    from joserfc.jwk import RSAKey
    from werkzeug.serving import run_simple

    port, callback, client, secret, password, key = json.loads(sys.argv[1])
    app = create_app({
        "SECRET_KEY": "test", "SERVER_NAME": f"127.0.0.1:{port}", "PREFERRED_URL_SCHEME": "http",
        "CANAILLE": {"DATABASE": "memory", "SMTP": None, "JAVASCRIPT": False, "HTMX": False},
        "CANAILLE_OIDC": {"ACTIVE_JWKS": [RSAKey.import_key(key).as_dict(private=True)]},
    })
    with app.app_context():
        ann = models.User(user_name="ann", formatted_name="Ann", family_name="Ann", emails=["ann@example.com"],
                          password=password)
        Backend.instance.save(ann)
        Backend.instance.save(models.Group(display_name="dba", members=[ann]))
        # A client that is on the same machine is trusted, so nobody is asked for consent.
        piko = models.Client(
            client_id=client, client_secret=secret, client_name="piko", client_uri="http://127.0.0.1",
            redirect_uris=[callback], response_types=["code"], grant_types=["authorization_code"],
            scope=["openid", "email", "profile", "groups"], token_endpoint_auth_method="client_secret_basic")
        Backend.instance.save(piko)
        piko.audience = [piko]
        Backend.instance.save(piko)
    run_simple("127.0.0.1", port, app, threaded=True)
""")

DJANGO = textwrap.dedent("""
    import json, sys
    import django
    from django.conf import settings

    port, callback, client, secret, password, key = json.loads(sys.argv[1])
    form = "<form method=post>{% csrf_token %}{{ form }}<button>Log in</button></form>"
    loaders = [("django.template.loaders.locmem.Loader", {"registration/login.html": form}),
               "django.template.loaders.app_directories.Loader"]
    settings.configure(
        SECRET_KEY="test", ALLOWED_HOSTS=["127.0.0.1"], ROOT_URLCONF="__main__", LOGIN_URL="/login", USE_TZ=True,
        INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes", "django.contrib.sessions",
                        "oauth2_provider"],
        PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],  # the usual one takes seconds
        MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware",
                    "django.contrib.auth.middleware.AuthenticationMiddleware"],
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "django.db"}},
        TEMPLATES=[{"BACKEND": "django.template.backends.django.DjangoTemplates", "OPTIONS": {"loaders": loaders}}],
        OAUTH2_PROVIDER={"OIDC_ENABLED": True, "OIDC_RSA_PRIVATE_KEY": key, "SCOPES": {"openid": "", "email": ""},
                         "OAUTH2_VALIDATOR_CLASS": "__main__.Validator"})
    django.setup()

    from django.contrib.auth.models import User
    from django.contrib.auth.views import LoginView
    from django.core.management import call_command
    from django.core.wsgi import get_wsgi_application
    from django.urls import include, path
    from oauth2_provider.models import Application
    from oauth2_provider.oauth2_validators import OAuth2Validator
    from werkzeug.serving import run_simple

    class Validator(OAuth2Validator):
        def get_additional_claims(self, request):
            return {"email": request.user.email, "email_verified": True}

    urlpatterns = [path("login", LoginView.as_view()), path("o/", include("oauth2_provider.urls"))]
    call_command("migrate", verbosity=0)
    if not User.objects.exists():
        User.objects.create_user("ann", "ann@example.com", password)
        Application.objects.create(
            client_id=client, client_secret=secret, redirect_uris=callback, client_type="confidential",
            authorization_grant_type="authorization-code", algorithm="RS256", skip_authorization=True)
    run_simple("127.0.0.1", port, get_wsgi_application(), threaded=True)
""")


class IdentityProvider(Process):
    """`callback`: where it sends people after they have logged in. `port`: that of an earlier process in the same
    directory, which it replaces with a new key."""

    script = path = ""
    flags = ()
    # The fields of each page on which people log in.
    forms = ()

    def __init__(self, directory, callback, port=None, env=None):
        self.port = port or free_port()
        self.url = f"http://127.0.0.1:{self.port}{self.path}"
        key = rsa_key().private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()).decode()
        arguments = json.dumps([self.port, callback, CLIENT, SECRET, PASSWORD, key])
        name = type(self).__name__.lower()
        (directory / f"run-{name}.py").write_text(self.script)
        super().__init__([sys.executable, f"run-{name}.py", arguments], directory, name, env=env, cwd=directory)
        eventually(self.listens, 90, name)

    def listens(self):
        assert self.running, self.log[-3000:]
        return listening(f"127.0.0.1:{self.port}")

    @property
    def login(self):
        """The flags of a server whose people log in here."""
        return ["--login.issuer", self.url, "--login.client-id", CLIENT, "--login.client-secret", SECRET, *self.flags]


class Canaille(IdentityProvider):
    """Knows groups, and does not say whether it has verified an address."""

    script, flags = CANAILLE, ("--login.trust-email",)
    forms = ({"login": "ann"}, {"password": PASSWORD})


class Django(IdentityProvider):
    """Django OAuth Toolkit, which knows no groups."""

    script, path = DJANGO, "/o"
    forms = ({"username": "ann", "password": PASSWORD},)

