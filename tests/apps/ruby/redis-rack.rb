# Sessions: Rack::Session::Redis (redis-rack, under redis-rails). A counter in a session, then it is dropped.
require_relative 'harness'
require 'rack'
require 'rack/session/redis'
inner = lambda do |env|
  env['rack.session.options'][:drop] = true if env['PATH_INFO'] == '/logout'
  [200, {}, [(env['rack.session']['n'] = env['rack.session']['n'].to_i + 1).to_s]]
end
web = Rack::MockRequest.new(Rack::Session::Redis.new(inner, redis_server: "#{URL}/#{ID}", expire_after: 60))
cookie = web.get('/')['Set-Cookie'].split(';').first
got = %w[/ / /logout /].map { |path| web.get(path, 'HTTP_COOKIE' => cookie).body }
check 'counter', got, %w[2 3 4 1]
