# Who gets which variant, for checks that compare percentages.

# 300 subjects. Those with an even number are in Germany, and the others in France.
audience() { jq -nc '[range(300) | {subject_key: "user-\(.)", attributes: {country: ["DE", "FR"][. % 2]}}]'; }

# assignments [FLAG]: prints an object with the variant of each subject, for that flag or all in $PENNON_ENV. One curl sends all requests.
assignments() {
    audience | jq -r --arg flag "${1:+/$1}" --arg token "$(<"$PENNON_TOKEN_FILE")" 'map("
        url = \(env.PENNON_URL)/v1/environments/\(env.PENNON_ENV)/evaluate\($flag)
        oauth2-bearer = \($token)
        json = \(tojson | tojson)
        max-time = 30
        fail") | join("\nnext")' |
        curl -sS --fail-early --config - |
        jq -sc 'reduce (.[] | .items[]? // .) as $item ({}; .[$item.flag] += [$item.variant])'
}
