# The further steps that the recorders of 0.5.0 and later share. Source it after recording-0.4.sh.

lose_rows() {
    clickhouse forgetful '{"SELECT intDiv(": ""}'
    sink_reaches forgetful .missing
    sink_reaches forgetful '.gap and .lag == 0'
    # From here on it refuses to count rows, so the stored counts by day stay. Results get an empty table.
    clickhouse forgetful '{"SELECT arraySort(groupArray([day_ms": "[]\t0\t0", "SELECT division": "", "SELECT 1": "1"}'
}

store_level_13() {
    local lifted
    api changes "$(generate "[flag(\"moved-$1\", \"restored-$1\", \"planned-$1\"; boolean; {})]")"
    pennon token create --kind server -e compat --name "service-$1" --service billing
    pennon env put "unreviewed-$1" --value '{}'
    pennon env edit "unreviewed-$1" --live-review false
    pennon pending move "$(defer flag disable "moved-$1" -e compat --at +7d)" --at +14d
    pennon experiment start "planned-$1" -e compat --flag "planned-$1" --control off --metric purchase --until auto --target-effect 5%

    pennon flag disable "restored-$1" -e compat --reason Incident
    lifted=$(pennon flag enable "restored-$1" -e compat -o json | jq -er .version)
    pennon undo "$lifted" --yes

    jq -n '{"$defs": {id: {type: "string", format: "uuid"}}, properties: {id: {anyOf: [{"$ref": "#/$defs/id"}, {type: "null"}]}}}' >schema.json
    pennon flag create "generated-$1" --type object --variant 'none={"id": null}' --schema schema.json
}
