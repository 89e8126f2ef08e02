# Evaluates all flags with one OFREP request, and reports what the page read and what the user bought.

require "digest"
require "json"
require "net/http"
require "securerandom"

# Returns the decoded response, or an empty hash after logging a failure.
#: (String, Hash[Symbol, untyped]) -> Hash[String, untyped]
def pennon(path, body)
  url = URI("#{ENV.fetch("PENNON_URL")}/v1/environments/#{ENV.fetch("PENNON_ENV")}#{path}")
  # With Prefer, a sidecar queues reports.
  headers = {"Content-Type" => "application/json", "Pennon-Usage" => "2", "Prefer" => "respond-async"}
  headers["Authorization"] = "Bearer #{ENV["PENNON_TOKEN"]}" if ENV["PENNON_TOKEN"]
  response = Net::HTTP.start(url.hostname, url.port, use_ssl: url.scheme == "https", open_timeout: 2, read_timeout: 2) do |http|
    http.post(url.path, JSON.generate(body), headers)
  end
  raise "status #{response.code}: #{response.body}" unless response.is_a?(Net::HTTPSuccess)
  JSON.parse(response.body)
rescue => error
  warn "Pennon: #{error.message}"
  {}
end

user = {targetingKey: "user-42", device: "device-7", country: "DE"}
flags = pennon("/ofrep/v1/evaluate/flags", {context: user}).fetch("flags", []).to_h { |flag| [flag["key"], flag] }

checkout = flags.fetch("checkout.new-ui", {})
puts "#{checkout.fetch("value", false)} #{checkout.fetch("reason", "ERROR")}"

report = {context: user, events: [], counts: []}
if checkout.key?("value")
  report[:events] << {id: SecureRandom.uuid, flag: checkout["key"], variant: checkout["variant"]}
  report[:counts] << {flag: checkout["key"], result: "variant", name: checkout["variant"], count: 1}
elsif checkout.any?
  report[:counts] << {flag: checkout["key"], result: "default", count: 1}
end
# An order's id makes a repeated report count once. Its hash has only characters that an event's id allows.
report[:events] << {id: Digest::SHA1.hexdigest(ARGV[0]), metric: "purchase", value: 49.9} if ARGV[0]
pennon("/page-reports", report).fetch("rejected", []).each { |event| warn "Pennon rejected an event: #{event["detail"]}" }
