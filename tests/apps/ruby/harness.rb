# What the Ruby scenarios share. APP_PORT and APP_OTHER_PORT are two nodes of one cluster.
require 'securerandom'

URL, OTHER_URL = %w[APP_PORT APP_OTHER_PORT].map { |port| "redis://127.0.0.1:#{ENV.fetch(port)}/#{ENV.fetch('APP_DB')}" }
ID = "app#{SecureRandom.hex(4)}"

def check(what, got, want)
  abort "failed: #{what}: got #{got.inspect}, want #{want.inspect}" unless got == want
end
