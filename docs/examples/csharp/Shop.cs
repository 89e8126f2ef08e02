// Evaluates all flags with one OFREP request, and reports what the page read and what the user bought.

using System.Net.Http.Json;
using System.Security.Cryptography;
using System.Text;
using System.Text.Json;
using System.Text.Json.Nodes;
using static System.Environment;

using var http = new HttpClient { Timeout = TimeSpan.FromSeconds(2) };
http.BaseAddress = new Uri($"{GetEnvironmentVariable("PENNON_URL")}/v1/environments/{GetEnvironmentVariable("PENNON_ENV")}/");
http.DefaultRequestHeaders.Add("Pennon-Usage", "2");
http.DefaultRequestHeaders.Add("Prefer", "respond-async"); // A sidecar then queues reports.
if (GetEnvironmentVariable("PENNON_TOKEN") is { Length: > 0 } token)
{
    http.DefaultRequestHeaders.Authorization = new("Bearer", token);
}

var user = new { targetingKey = "user-42", device = "device-7", country = "DE" };
var flags = (await Pennon("ofrep/v1/evaluate/flags", new { context = user }))?["flags"]?.AsArray();

var checkout = flags?.FirstOrDefault(flag => (string?)flag?["key"] == "checkout.new-ui");
Console.WriteLine($"{checkout?["value"] ?? false} {checkout?["reason"] ?? "ERROR"}");

var events = new List<object>();
var counts = new List<object>();
if (checkout?["value"] != null)
{
    events.Add(new { id = Guid.NewGuid(), flag = checkout["key"], variant = checkout["variant"] });
    counts.Add(new { flag = checkout["key"], result = "variant", name = checkout["variant"], count = 1 });
}
else if (checkout != null)
{
    counts.Add(new { flag = checkout["key"], result = "default", count = 1 });
}
// An order's id makes a repeated report count once. Its hash has only characters that an event's id allows.
if (args is [var order])
{
    events.Add(new { id = Convert.ToHexString(SHA1.HashData(Encoding.UTF8.GetBytes(order))), metric = "purchase", value = 49.9 });
}
foreach (var rejected in (await Pennon("page-reports", new { context = user, events, counts }))?["rejected"]?.AsArray() ?? [])
{
    Console.Error.WriteLine($"Pennon rejected an event: {rejected?["detail"]}");
}

// Returns the decoded response, or null after logging a failure.
async Task<JsonNode?> Pennon(string path, object body)
{
    try
    {
        // The default options keep the case of attribute names.
        using var response = await http.PostAsJsonAsync(path, body, JsonSerializerOptions.Default);
        return await response.EnsureSuccessStatusCode().Content.ReadFromJsonAsync<JsonNode>();
    }
    catch (Exception error) when (error is HttpRequestException or TaskCanceledException or JsonException)
    {
        Console.Error.WriteLine($"Pennon: {error.Message}");
        return null;
    }
}
