"""Decides the condition RouteAccepted from what the Gateway has written to the status of the TLSRoute. Pure."""

from metisfl.spec.expose import GatewayRef
from metisfl_operator.reconcile.problem import Judgement
from metisfl_operator.reconcile.reasons import Reason, valid_reason
from metisfl_operator.resources.metadata import Manifest


def route_accepted(route: Manifest, gateway: GatewayRef) -> Judgement:
    """Return whether the Gateway accepts the route and, if it does not, the Gateway's own reason."""
    subject = f"Gateway {gateway.namespace or route['metadata']['namespace']}/{gateway.name}"
    route_name = f"TLSRoute {route['metadata']['name']} for {', '.join(route['spec'].get('hostnames', []))}"

    refusals = []
    for conditions in _answers(route, gateway):
        accepted = conditions.get("Accepted", {})
        refusal = next((each for each in (accepted, conditions.get("ResolvedRefs", {})) if _is_false(each)), None)
        if refusal:
            refusals.append(refusal)
        elif accepted.get("status") == "True":
            return Judgement(True, Reason.ROUTE_ACCEPTED, f"{subject} accepts {route_name}")
    if not refusals:
        return Judgement(False, Reason.WAITING_FOR_GATEWAY, f"{subject} has not yet accepted or refused {route_name}")

    reason = refusals[0].get("reason", "")
    details = [f"Sites cannot connect, because {subject} refuses {route_name}", reason, refusals[0].get("message")]
    return Judgement(False, valid_reason(reason) or Reason.ROUTE_REFUSED, ": ".join(filter(None, details)))


def _is_false(condition: Manifest) -> bool:
    return condition.get("status") == "False"


def _answers(route: Manifest, gateway: GatewayRef) -> list[dict[str, Manifest]]:
    """Return the conditions by type for each of the Gateway's entries in the status, such as one for each listener.

    The status may still have the answers of an earlier Gateway, or those to an earlier version of the route.
    """
    namespace = route["metadata"]["namespace"]
    generation = route["metadata"].get("generation", 0)
    answers = []
    for parent in route.get("status", {}).get("parents") or []:
        reference = parent.get("parentRef", {})
        is_same_gateway = reference.get("name") == gateway.name
        is_same_namespace = reference.get("namespace", namespace) == (gateway.namespace or namespace)
        is_same_listener = gateway.section_name in (None, reference.get("sectionName"))
        if is_same_gateway and is_same_namespace and is_same_listener:
            conditions = parent.get("conditions") or []
            current = [each for each in conditions if each.get("observedGeneration", generation) >= generation]
            answers.append({condition["type"]: condition for condition in current})
    return answers
