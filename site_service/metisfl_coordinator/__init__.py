"""The coordinator's service, which runs all studies behind one port (docs/operations/offers.md).

It is a supervisor and a router. Each study is a `metisfl run` with its own controller, and is offered by `metisfl
offer`. The parts that a site's service needs too are in `metisfl_site.offers.daemon`.

    service       the loops that follow the folder, observe the studies and notify
    supervision   the processes of one study
    attendance    whom a study waits for
    events        what `spec.notify` is told
    router        the port; `hello` reads the server name, and `forwarding` passes the bytes on
    inbox_server  HTTPS for the inbox, behind the router
    folder        the files, through which the commands talk to the service
"""
