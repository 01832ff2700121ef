"""Sends the requests that Schemathesis generates, and checks the answers against the document.

    fuzz.py DOCUMENT URL TOKEN NAMES

NAMES is a JSON object with a real value for each path parameter. GANTRY_TEST_EXAMPLES makes the run longer.
This is a program of its own, because Hypothesis takes values from all loaded modules, so other tests would change the run.
"""

import json
import os
import sys

import requests
import schemathesis
from hypothesis import HealthCheck, Phase, given, seed, settings
from schemathesis.checks import not_a_server_error
from schemathesis.errors import FailureGroup
from schemathesis.specs.openapi.checks import content_type_conformance, response_schema_conformance, status_code_conformance

DOCUMENT, URL, TOKEN = sys.argv[1:4]
NAMES = json.loads(sys.argv[4])
N_EXAMPLES = int(os.environ.get("GANTRY_TEST_EXAMPLES", 10))
CHECKS = [not_a_server_error, status_code_conformance, content_type_conformance, response_schema_conformance]
STREAMS = {"follow_events", "follow_job", "open_serial_console", "open_display"}
HARMLESS_CHANGES = {"cancel_job", "pause_workflow", "resume_workflow", "abort_workflow"}
# Even a plan may contact these.
PLACES = {"source", "checksums", "location", "url", "smtp_server"}
# With only random names, few bodies would get past the first lookup.
REFERENCES = {key.rpartition("_")[0]: value for key, value in NAMES.items()} | {"name": "new", "os": "noop"}


def has_plan(about):
    return any(parameter["name"] == "plan" for parameter in about["parameters"])


def is_safe(operation):
    """The nodes run on this machine, so a change is left out unless it is only planned or known to be harmless."""
    about = operation.definition.raw
    if operation.method.upper() == "GET":
        return about["operationId"] not in STREAMS
    return has_plan(about) or about["tags"][0] in ["session", "users", "projects"] or about["operationId"] in HARMLESS_CHANGES


def tame(value, texts):
    """Replaces the texts of some fields, and limits numbers to the largest that the parser takes."""
    if isinstance(value, list):
        return [tame(item, texts) for item in value]
    if isinstance(value, dict):
        return {key: texts.get(key, item) if isinstance(item, str) else tame(item, texts) for key, item in value.items()}
    return int(min(value, 2**32 - 1)) if isinstance(value, int | float) and value > 1 else value


def generate(operation, mode, n_examples):
    # The names in the path are real, so a random one cannot lead to another route.
    path = {parameter.name: NAMES[parameter.name] for parameter in operation.path_parameters}
    cases = []

    @seed(0)
    @settings(max_examples=n_examples, database=None, deadline=None, phases=[Phase.generate], suppress_health_check=list(HealthCheck))
    @given(operation.as_strategy(generation_mode=mode, path_parameters=path, headers={}))
    def collect(case):
        case.path_parameters, case.headers = path, {}
        cases.append(case)

    collect()
    return cases


def check(session, case, body):
    case.body = tame(body, dict.fromkeys(PLACES, "http://127.0.0.1:1/"))
    if has_plan(case.operation.definition.raw):
        case.query = {"plan": "true"}
    request = f"{case.operation.label} {case.query!a} {case.body!a}"
    if request in statuses:
        return
    # The default timeout of 10 s is too short for a machine that also runs a browser and a compiler.
    response = case.call(URL, session=session, headers={"Authorization": f"Bearer {TOKEN}"}, timeout=60)
    statuses[request] = response.status_code
    if response.status_code == 202 and response.json()["job"]:
        jobs.append(request)
    try:
        case.validate_response(response, checks=CHECKS)
    except FailureGroup as group:
        failures.setdefault(case.operation.label, f"{request}\n{group.message}")


def fuzz(session, operation):
    about = operation.definition.raw
    has_input = "requestBody" in about or (len(operation.query) > 0 and not has_plan(about))
    valid = generate(operation, schemathesis.GenerationMode.POSITIVE, N_EXAMPLES if has_input else 1)
    invalid = generate(operation, schemathesis.GenerationMode.NEGATIVE, N_EXAMPLES // 3) if has_input else []
    for case in valid + invalid:
        check(session, case, case.body)
    # The first wrong field hides all others, so each is also sent with only the required ones.
    with_fields = [case for case in valid if isinstance(case.body, dict)]
    smallest = tame(min((case.body for case in with_fields), key=len, default={}), REFERENCES)
    for case in with_fields:
        for field, value in [*case.body.items(), *tame(case.body, REFERENCES).items()]:
            if value is not None:
                check(session, case, smallest | {field: value})


statuses, failures, jobs = {}, {}, []
schema = schemathesis.openapi.from_path(DOCUMENT)
schema.config.generation.update(with_security_parameters=False)
operations = filter(is_safe, (result.ok() for result in schema.get_all_operations()))
with requests.Session() as session:
    session.trust_env = False
    # Removals come last, because the others need the objects.
    for operation in sorted(operations, key=lambda operation: operation.method.upper() == "DELETE"):
        fuzz(session, operation)
print(json.dumps({"statuses": list(statuses.values()), "failures": failures, "jobs": jobs}))
