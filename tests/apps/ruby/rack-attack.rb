# Rate limit: Rack::Attack. The third request is throttled.
require_relative 'harness'
require 'active_support'
require 'active_support/core_ext'
require 'rack'
require 'rack/attack'
require 'redis'

Rack::Attack.cache.store = Redis.new(url: URL)
Rack::Attack.throttle(ID, limit: 2, period: 10**9) { 'ann' } # a window does not end during the test
web = Rack::MockRequest.new(Rack::Attack.new(->(_) { [200, {}, []] }))
check 'statuses', Array.new(3) { web.get('/').status }, [200, 200, 429]
