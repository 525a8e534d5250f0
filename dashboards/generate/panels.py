"""Grafana's JSON for the few kinds of panel that the boards use.

A panel is explained by three texts: what it shows, what is bad, and where to go on. Green is only ever the colour of a number
that is there and is good: no data is purple, and a figure that is neither good nor bad has no colour.
"""

from queries import named, selected

SOURCE = {"type": "prometheus", "uid": "${datasource}"}
NODE_BOARD = "/d/flotilla-node?${datasource:queryparam}&${job:queryparam}&${__url_time_range}&var-instance="
IDLE = "Nothing to measure: no requests, or no node responds"


def steps(base, **above):
    """steps("green", orange=1, red=5): the colour from each value on."""
    rest = [{"color": colour, "value": value} for colour, value in sorted(above.items(), key=lambda step: step[1])]
    return {"mode": "absolute", "steps": [{"color": base, "value": None}, *rest]}


PLAIN = steps("text")


def mappings(words, absent):
    def special(match, text, colour):
        return {"type": "special", "options": {"match": match, "result": {"text": text, "color": colour}}}

    values = {str(value): {"text": text, "color": colour} for value, (text, colour) in (words or {}).items()}
    # Without the first of these, Grafana paints "no data" in the colour of the lowest step.
    made = [special("null", *absent), special("nan", "idle", "text")]
    return made + ([{"type": "value", "options": values}] if values else [])


def override(name, **properties):
    listed = [{"id": key.replace("__", "."), "value": value} for key, value in properties.items()]
    return {"matcher": {"id": "byName", "options": name}, "properties": listed}


def panel(kind, title, texts, queries, defaults, options, overrides=(), **query_options):
    shows, bad, then = texts
    targets = [
        {"refId": chr(ord("A") + at), "datasource": SOURCE, "expr": selected(query), "legendFormat": legend, **query_options}
        for at, (legend, query) in enumerate(queries.items())
    ]
    return {
        "type": kind,
        "title": title,
        "description": f"{shows}\n\n**Bad:** {bad}\n\n**Next:** {then}",
        "datasource": SOURCE,
        "targets": targets,
        "fieldConfig": {"defaults": defaults, "overrides": list(overrides)},
        "options": options,
    }


def stat(title, texts, query, unit="none", colours=PLAIN, words=None):
    """One figure of now. An instant query: the last value of a range would stay green after its node has gone."""
    defaults = {
        "unit": unit,
        "noValue": "no data",
        "color": {"mode": "thresholds"},
        "thresholds": colours,
        "mappings": mappings(words, ("no data", "purple")),
    }
    options = {
        "reduceOptions": {"calcs": ["last"], "fields": "", "values": False},
        "colorMode": "background_solid" if words and colours is PLAIN else "value",
        "graphMode": "none",
        "justifyMode": "center",
        "textMode": "value",
        "text": {"valueSize": 28},
    }
    return panel("stat", title, texts, {title: query}, defaults, options, instant=True, range=False)


def graph(title, texts, queries, unit, limit=None, stacked=False, empty="No node responds", colours=None, signed=False):
    """`queries`: by legend. `limit`: a red line, seen when the values come near it. `colours`: by legend."""
    custom = {
        "drawStyle": "line",
        "lineWidth": 1,
        "fillOpacity": 40 if stacked else 0,
        "showPoints": "auto",
        "pointSize": 3,
        "spanNulls": False,
        "stacking": {"mode": "normal" if stacked else "none", "group": "A"},
        "thresholdsStyle": {"mode": "off" if limit is None else "dashed"},
        **({"axisSoftMin": -0.1, "axisSoftMax": 0.1} if signed else {"axisSoftMin": 0}),
        # Without it, a line at 0 gets an axis up to 100, and a count gets fractions.
        **({"axisSoftMax": 1} if unit in ("percentunit", "short", "ops", "reqps") else {}),
    }
    defaults = {
        "unit": unit,
        "noValue": empty,
        "color": {"mode": "palette-classic"},
        "thresholds": steps("transparent") if limit is None else steps("transparent", red=limit),
        "custom": custom,
    }
    options = {
        "legend": {"showLegend": True, "displayMode": "list", "placement": "bottom", "calcs": []},
        "tooltip": {"mode": "multi", "sort": "desc"},
    }
    overrides = [override(name, color={"mode": "fixed", "fixedColor": colour}) for name, colour in (colours or {}).items()]
    if "median" in queries:
        dashed = {"fill": "dash", "dash": [6, 6]}
        overrides.append(override("median", color={"mode": "fixed", "fixedColor": "text"}, custom__lineStyle=dashed, links=[]))
    return panel("timeseries", title, texts, queries, defaults, options, overrides, instant=False, range=True)


def numbers(query):
    """Without what is not a number: it would count as the lowest value of a median."""
    return f"({query}) > -Inf"


def each_node(title, texts, query, unit, is_named=False, **how):
    """A line for each node, and their median: the worst one stands out, with its name."""
    lines = numbers(query if is_named else named(query))
    made = graph(title, texts, {"node {{node_id}}": lines, "median": f"quantile(0.5, {lines})"}, unit, **how)
    made["fieldConfig"]["defaults"]["links"] = [{"title": "This node", "url": NODE_BOARD + "${__field.labels.instance}"}]
    return made


def column(query, unit="none", colours=PLAIN, words=None, **properties):
    """With `words` and no `colours` it is a state, which fills its cell."""
    cell = {"type": "color-background", "mode": "basic"} if words and colours is PLAIN else {"type": "color-text"}
    shown = {"unit": unit, "thresholds": colours, "mappings": mappings(words, ("-", "text")), "custom__cellOptions": cell}
    return query, {**shown, **properties}


def table(title, texts, labels, columns, empty, sort, overrides=()):
    """`labels`: headings by label. `columns`: by heading, or None for a query of which only the labels are shown."""
    queries = {heading or title: query for heading, (query, _) in columns.items()}
    custom = {"align": "auto", "cellOptions": {"type": "auto"}, "inspect": False, "minWidth": 70}
    defaults = {"unit": "none", "noValue": empty, "color": {"mode": "thresholds"}, "thresholds": PLAIN, "custom": custom}
    options = {"showHeader": True, "cellHeight": "sm", "sortBy": [{"displayName": sort.lstrip("-"), "desc": sort[0] == "-"}]}
    overrides = [*(override(heading, **shown) for heading, (_, shown) in columns.items() if heading), *overrides]
    made = panel("table", title, texts, queries, defaults, options, overrides, instant=True, range=False, format="table")
    values = {f"Value #{chr(ord('A') + at)}" if len(columns) > 1 else "Value": heading for at, heading in enumerate(columns)}
    names = {**labels, **{field: heading for field, heading in values.items() if heading}}
    made["transformations"] = [
        {"id": "merge", "options": {}},
        {"id": "filterFieldsByName", "options": {"include": {"names": list(names)}}},
        {"id": "organize", "options": {"indexByName": {name: at for at, name in enumerate(names)}, "renameByName": names}},
    ]
    return made


def variable(name, label, query):
    asked = {"query": query, "refId": name}
    return {"name": name, "label": label, "type": "query", "datasource": SOURCE, "query": asked, "refresh": 2, "sort": 1}


def laid_out(lines):
    """A line is the title of a row, or (height, panels...). A panel is alone, or (width, panel); the others share the rest."""
    y = 0
    for line in lines:
        if isinstance(line, str):
            yield {"type": "row", "title": line, "collapsed": False, "panels": [], "gridPos": {"x": 0, "y": y, "w": 24, "h": 1}}
            y += 1
            continue
        height, *cells = line
        widths = [cell[0] for cell in cells if isinstance(cell, tuple)]
        x = 0
        for cell in cells:
            width, made = cell if isinstance(cell, tuple) else ((24 - sum(widths)) // (len(cells) - len(widths)), cell)
            yield {**made, "gridPos": {"x": x, "y": y, "w": width, "h": height}}
            x += width
        y += height


def board(name, title, description, lines, variables=()):
    starts = {
        "name": "Starts of nodes",
        "datasource": SOURCE,
        "enable": True,
        "iconColor": "blue",
        "expr": selected(named("process_start_time_seconds * 1000")),
        "useValueForTime": True,
        "titleFormat": "node {{node_id}} started",
    }
    others = {"title": "Flotilla", "type": "dashboards", "tags": ["flotilla"], "includeVars": True, "keepTime": True}
    unused = {"asDropdown": False, "icon": "external link", "targetBlank": False, "tooltip": ""}
    source = {"name": "datasource", "label": "Data source", "type": "datasource", "query": "prometheus"}
    # From `up`: a cluster that is down altogether can still be chosen.
    job = variable("job", "Cluster", 'label_values(up{job=~".*flotilla.*"}, job)')
    return {
        "id": None,
        "uid": f"flotilla-{name}",
        "title": f"Flotilla / {title}",
        "description": description,
        "tags": ["flotilla"],
        "schemaVersion": 41,
        "version": 1,
        "editable": False,
        "graphTooltip": 1,
        "timezone": "browser",
        "refresh": "30s",
        "time": {"from": "now-1h", "to": "now"},
        "annotations": {"list": [starts]},
        "links": [{**others, **unused}],
        "templating": {"list": [source, job, *variables]},
        "panels": [{"id": at, **made} for at, made in enumerate(laid_out(lines), 1)],
    }
