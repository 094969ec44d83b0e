/* string.find, match, gmatch and gsub, as section 5.4.1 of the Lua 5.1 manual defines them. Lua's own
 * matcher cannot be interrupted, and a short pattern can keep it busy for years. This one counts its
 * steps and bounds its depth. */
#include "workers/script/script_impl.h"

#include <ctype.h>

#define DEPTH    1000
#define OPEN     (-1) /* lengths of captures */
#define POSITION (-2)

struct matcher {
    lua_State *lua;
    struct script_vm *vm;
    const uint8_t *start, *end; /* of the subject; a pattern ends at its first zero byte */
    unsigned depth;
    int captures;
    struct {
        const uint8_t *start;
        ptrdiff_t len;
    } capture[LUA_MAXCAPTURES];
};

static bool in_class(uint8_t c, uint8_t letter)
{
    static const char letters[] = "acdlpsuwx";
    static int (*const tests[])(int) = {isalpha, iscntrl, isdigit, islower, ispunct,
                                        isspace, isupper, isalnum, isxdigit};
    const char *known = isalpha(letter) ? strchr(letters, tolower(letter)) : NULL;

    if (known == NULL && tolower(letter) != 'z')
        return c == letter;
    bool member = known != NULL ? tests[known - letters](c) != 0 : c == 0;

    return member != (isupper(letter) != 0);
}

/* One past the item at p, which matches a single byte. */
static const uint8_t *item_end(struct matcher *m, const uint8_t *p)
{
    if (*p == '%' && p[1] == '\0')
        luaL_error(m->lua, "malformed pattern (ends with '%%')");
    if (*p != '[')
        return p + 1 + (*p == '%');
    p += 1 + (p[1] == '^');
    do {
        if (*p == '\0')
            luaL_error(m->lua, "malformed pattern (missing ']')");
        script_vm_step(m->lua, m->vm);
        p += 1 + (*p == '%' && p[1] != '\0');
    } while (*p != ']');
    return p + 1;
}

static bool in_set(struct matcher *m, uint8_t c, const uint8_t *p, const uint8_t *after)
{
    const uint8_t *close = after - 1;
    bool negated = p[1] == '^', member = false;

    for (p += 1 + negated; p < close && !member;) {
        bool escaped = *p == '%', range = !escaped && p[1] == '-' && p + 2 < close;

        script_vm_step(m->lua, m->vm);
        member = escaped ? in_class(c, p[1]) : range ? *p <= c && c <= p[2] : *p == c;
        p += escaped ? 2 : range ? 3 : 1;
    }
    return member != negated;
}

static bool item_matches(struct matcher *m, const uint8_t *s, const uint8_t *p,
                         const uint8_t *after)
{
    script_vm_step(m->lua, m->vm);
    if (s >= m->end)
        return false;
    return *p == '['   ? in_set(m, *s, p, after)
           : *p == '%' ? in_class(*s, p[1])
                       : *p == '.' || *p == *s;
}

/* Each of the next functions returns the end of the match, or NULL. */

static const uint8_t *match(struct matcher *m, const uint8_t *s, const uint8_t *p);

static const uint8_t *match_repeated(struct matcher *m, const uint8_t *s, const uint8_t *p,
                                     const uint8_t *after)
{
    const uint8_t *least = s + (*after == '+'), *end = NULL;

    if (*after == '-') {
        while ((end = match(m, s, after + 1)) == NULL && item_matches(m, s, p, after))
            s++;
        return end;
    }
    while (item_matches(m, s, p, after) && (*after != '?' || s == least))
        s++;
    for (ptrdiff_t extra = s - least; extra >= 0 && end == NULL; extra--)
        end = match(m, least + extra, after + 1);
    return end;
}

static const uint8_t *match_open(struct matcher *m, const uint8_t *s, const uint8_t *p)
{
    bool position = p[1] == ')';

    if (m->captures == LUA_MAXCAPTURES) {
        luaL_error(m->lua, "too many captures");
        return NULL;
    }
    m->capture[m->captures].start = s;
    m->capture[m->captures++].len = position ? POSITION : OPEN;
    const uint8_t *end = match(m, s, p + 1 + position);

    m->captures -= end == NULL;
    return end;
}

static const uint8_t *match_close(struct matcher *m, const uint8_t *s, const uint8_t *p)
{
    for (int i = m->captures - 1; i >= 0; i--) {
        if (m->capture[i].len != OPEN)
            continue;
        m->capture[i].len = s - m->capture[i].start;
        const uint8_t *end = match(m, s, p + 1);

        if (end == NULL)
            m->capture[i].len = OPEN;
        return end;
    }
    luaL_error(m->lua, "invalid pattern capture");
    return NULL;
}

static const uint8_t *skip_balanced(struct matcher *m, const uint8_t *s, const uint8_t *pair)
{
    if (pair[0] == '\0' || pair[1] == '\0')
        luaL_error(m->lua, "unbalanced pattern");
    if (s == m->end || *s != pair[0])
        return NULL;
    for (size_t open = 1; ++s < m->end;) {
        script_vm_step(m->lua, m->vm);
        if (*s != pair[1])
            open += *s == pair[0];
        else if (--open == 0)
            return s + 1;
    }
    return NULL;
}

static const uint8_t *skip_captured(struct matcher *m, const uint8_t *s, int i)
{
    if (i < 0 || i >= m->captures || m->capture[i].len == OPEN) {
        luaL_error(m->lua, "invalid capture index");
        return NULL;
    }
    ptrdiff_t len = m->capture[i].len;

    script_vm_check(m->lua);
    return len >= 0 && len <= m->end - s && memcmp(m->capture[i].start, s, (size_t)len) == 0
               ? s + len
               : NULL;
}

/* *p is at a frontier's set, and moves past it. */
static const uint8_t *skip_frontier(struct matcher *m, const uint8_t *s, const uint8_t **p)
{
    const uint8_t *set = *p;

    if (*set != '[')
        luaL_error(m->lua, "missing '[' after '%%f' in pattern");
    *p = item_end(m, set);
    return !in_set(m, s > m->start ? s[-1] : 0, set, *p) && in_set(m, s < m->end ? *s : 0, set, *p)
               ? s
               : NULL;
}

static const uint8_t *match_items(struct matcher *m, const uint8_t *s, const uint8_t *p)
{
    while (s != NULL && *p != '\0') {
        if (*p == '(' || *p == ')')
            return (*p == '(' ? match_open : match_close)(m, s, p);
        if (*p == '$' && p[1] == '\0')
            return s == m->end ? s : NULL;
        if (*p == '%' && p[1] == 'b') {
            s = skip_balanced(m, s, p + 2);
            p += 4;
        } else if (*p == '%' && p[1] == 'f') {
            p += 2;
            s = skip_frontier(m, s, &p);
        } else if (*p == '%' && isdigit(p[1])) {
            s = skip_captured(m, s, p[1] - '1');
            p += 2;
        } else {
            const uint8_t *after = item_end(m, p);

            if (*after != '\0' && strchr("*+-?", *after) != NULL)
                return match_repeated(m, s, p, after);
            s = item_matches(m, s, p, after) ? s + 1 : NULL;
            p = after;
        }
    }
    return s;
}

static const uint8_t *match(struct matcher *m, const uint8_t *s, const uint8_t *p)
{
    if (++m->depth > DEPTH)
        script_vm_refuse(m->lua, "pattern too complex");
    script_vm_step(m->lua, m->vm);
    s = match_items(m, s, p);
    m->depth--;
    return s;
}

static void begin(struct matcher *m, lua_State *lua, struct slice subject)
{
    m->lua = lua;
    m->vm = script_vm_of(lua);
    m->start = subject.data;
    m->end = subject.data + subject.len;
    m->depth = 0;
}

/* Find the first match at or after *from, and move *from to its start. */
static const uint8_t *search(struct matcher *m, const uint8_t **from, const uint8_t *p,
                             bool anchored)
{
    for (;; ++*from) {
        m->captures = 0;
        const uint8_t *end = match(m, *from, p);

        if (end != NULL || anchored || *from == m->end)
            return end;
    }
}

/* Without captures, the whole match is the first. */
static void push_capture(struct matcher *m, int i, const uint8_t *from, const uint8_t *end)
{
    if (i == 0 && m->captures == 0)
        script_push_slice(m->lua, slice_of(from, (size_t)(end - from)));
    else if (i >= m->captures)
        luaL_error(m->lua, "invalid capture index");
    else if (m->capture[i].len == OPEN)
        luaL_error(m->lua, "unfinished capture");
    else if (m->capture[i].len == POSITION)
        lua_pushinteger(m->lua, m->capture[i].start - m->start + 1);
    else
        script_push_slice(m->lua, slice_of(m->capture[i].start, (size_t)m->capture[i].len));
}

static int push_captures(struct matcher *m, const uint8_t *from, const uint8_t *end)
{
    int count = m->captures > 0 ? m->captures : 1;

    luaL_checkstack(m->lua, count, "too many captures");
    for (int i = 0; i < count; i++)
        push_capture(m, i, from, end);
    return count;
}

static int find_or_match(lua_State *lua, bool find)
{
    struct slice subject = script_check_slice(lua, 1), pattern = script_check_slice(lua, 2);
    lua_Integer first = luaL_optinteger(lua, 3, 1), len = (lua_Integer)subject.len;
    bool anchored = pattern.data[0] == '^';
    struct matcher m;

    first = first < 0 ? first + len : first - 1;
    const uint8_t *from = subject.data + (first < 0 ? 0 : first > len ? len : first), *end;

    begin(&m, lua, subject);
    if (find && (lua_toboolean(lua, 4) || !strpbrk((const char *)pattern.data, "^$*+?.([%-"))) {
        m.captures = 0;
        from = memmem(from, (size_t)(m.end - from), pattern.data, pattern.len);
        end = from != NULL ? from + pattern.len : NULL;
    } else {
        end = search(&m, &from, pattern.data + anchored, anchored);
    }
    if (end == NULL) {
        lua_pushnil(lua);
        return 1;
    }
    if (!find)
        return push_captures(&m, from, end);
    lua_pushinteger(lua, from - m.start + 1);
    lua_pushinteger(lua, end - m.start);
    return 2 + (m.captures > 0 ? push_captures(&m, from, end) : 0);
}

static int string_find(lua_State *lua)
{
    return find_or_match(lua, true);
}

static int string_match(lua_State *lua)
{
    return find_or_match(lua, false);
}

/* The upvalues are the subject, the pattern and the offset. */
static int next_match(lua_State *lua)
{
    struct slice subject = script_to_slice(lua, lua_upvalueindex(1));
    size_t offset = (size_t)lua_tointeger(lua, lua_upvalueindex(3));
    struct matcher m;

    if (offset > subject.len)
        return 0;
    begin(&m, lua, subject);
    const uint8_t *from = subject.data + offset;
    const uint8_t *end = search(&m, &from, script_to_slice(lua, lua_upvalueindex(2)).data, false);

    if (end == NULL)
        return 0;
    lua_pushinteger(lua, end - m.start + (end == from));
    lua_replace(lua, lua_upvalueindex(3));
    return push_captures(&m, from, end);
}

static int string_gmatch(lua_State *lua)
{
    script_check_slice(lua, 1);
    script_check_slice(lua, 2);
    lua_settop(lua, 2);
    lua_pushinteger(lua, 0);
    lua_pushcclosure(lua, next_match, 3);
    return 1;
}

static void add_template(struct matcher *m, luaL_Buffer *out, const uint8_t *from,
                         const uint8_t *end)
{
    struct slice text = script_to_slice(m->lua, 3);

    for (size_t i = 0; i < text.len; i++) {
        bool escaped = text.data[i] == '%';
        uint8_t c = text.data[i += escaped]; /* a Lua string ends with a zero byte */

        script_vm_step(m->lua, m->vm);
        if (!escaped || !isdigit(c)) {
            luaL_addchar(out, c);
            continue;
        }
        if (c == '0')
            script_push_slice(m->lua, slice_of(from, (size_t)(end - from)));
        else
            push_capture(m, c - '1', from, end);
        luaL_addvalue(out);
    }
}

static void add_replacement(struct matcher *m, luaL_Buffer *out, const uint8_t *from,
                            const uint8_t *end)
{
    lua_State *lua = m->lua;

    if (lua_isstring(lua, 3)) {
        add_template(m, out, from, end);
        return;
    }
    if (lua_isfunction(lua, 3)) {
        lua_pushvalue(lua, 3);
        lua_call(lua, push_captures(m, from, end), 1);
    } else {
        push_capture(m, 0, from, end);
        lua_gettable(lua, 3);
    }
    if (!lua_toboolean(lua, -1)) {
        lua_pop(lua, 1);
        script_push_slice(lua, slice_of(from, (size_t)(end - from)));
    } else if (!lua_isstring(lua, -1)) {
        luaL_error(lua, "invalid replacement value (a %s)", luaL_typename(lua, -1));
    }
    luaL_addvalue(out);
}

static int string_gsub(lua_State *lua)
{
    struct slice subject = script_check_slice(lua, 1), pattern = script_check_slice(lua, 2);
    lua_Integer most = luaL_optinteger(lua, 4, (lua_Integer)subject.len + 1), count = 0;
    bool anchored = pattern.data[0] == '^';
    const uint8_t *copied = subject.data, *from = copied, *end;
    struct matcher m;
    luaL_Buffer out;

    luaL_argcheck(lua, lua_isstring(lua, 3) || lua_isfunction(lua, 3) || lua_istable(lua, 3), 3,
                  "string/function/table expected");
    begin(&m, lua, subject);
    luaL_buffinit(lua, &out);
    while (count < most && (end = search(&m, &from, pattern.data + anchored, anchored)) != NULL) {
        luaL_addlstring(&out, (const char *)copied, (size_t)(from - copied));
        add_replacement(&m, &out, from, end);
        copied = end;
        count++;
        if (anchored || from == m.end)
            break;
        from = end + (end == from);
    }
    luaL_addlstring(&out, (const char *)copied, (size_t)(m.end - copied));
    luaL_pushresult(&out);
    lua_pushinteger(lua, count);
    return 2;
}

void script_pattern_open(lua_State *lua)
{
    static const luaL_Reg functions[] = {
        {"find", string_find}, {"gfind", string_gmatch}, {"gmatch", string_gmatch},
        {"gsub", string_gsub}, {"match", string_match},  {NULL, NULL},
    };

    luaL_register(lua, NULL, functions);
}
